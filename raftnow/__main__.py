"""`python -m raftnow` is the same as the `raftnow` command."""

from raftnow.tools.cli.main import main

main()
