"""Generators for the documentation and the website.

tables.py, markup.py                   the generated parts of docs/
architecture.py                        the sizes in ARCHITECTURE.md
commands.py, settings.py               the reference of the commands, and of cluster.toml
api.py                                 the reference of the app, host and testing APIs
wire_format.py                         the reference of the wire protocol
limits.py                              the table of what a node can run out of
site.py                                collects the pages of the website
screenshots.py, film.py                the viewer's screenshots, and the README's animation
transcript.py                          the lines of the tour in the README
"""
