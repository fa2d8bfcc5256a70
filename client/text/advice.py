"""The command lines that messages recommend, in the form in which the user must type them.

A message gets its command lines from here when it is composed. Finished output is never rewritten,
because it may hold a value from the store, or a line of an app's log.
"""

import os

from raftnow.client.text.printing import shell_words

File = str | os.PathLike[str] | None

# One run of the `raftnow` command is about one cluster. A script may connect to several.
_chosen_file: str | None = None


def choose_cluster(file: str) -> None:
    """Let all later advice name the cluster `file`. Pass "" if commands find it by themselves."""
    global _chosen_file
    _chosen_file = file


def cluster_option(file: File = None) -> list[str]:
    """Return the words that select the chosen cluster or, in a script, that of `file`."""
    named = file if _chosen_file is None else _chosen_file
    return ["--cluster", str(named)] if named else []


def command_line(words: str, *values: object, file: File = None) -> str:
    """Return the quoted command line `raftnow WORDS VALUES`, for a command that takes --cluster.

    Args:
        words: Fixed words, such as "app push APP".
        values: Further arguments, which may need quotes.
        file: The cluster file. A message that a script may get must pass it.
    """
    return program("raftnow", *words.split(), *map(str, values), *cluster_option(file))


def radio_remedy(file: File) -> str:
    """Return what to do about a running board whose frames do not arrive, in the cluster `file`."""
    return f"use a powered hub, or set txpower = 8 under [settings] in {file} and flash again"


def program(name: str, *arguments: str) -> str:
    """Return the quoted command line for one of the programs that are installed with raftnow."""
    folder = programs_under_make()  # The PATH of a user of make may lack them.
    return f"'{shell_words(f'{folder}/{name}' if folder else name, *arguments)}'"


def programs_under_make() -> str:
    """Return the folder of our programs if our Makefile has started this one, or else ""."""
    return os.environ.get("RAFTNOW_MAKE", "")
