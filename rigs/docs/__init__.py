"""Generators for the documentation and the website.

tables.py                              the generated parts of docs/
screenshots.py, film.py, browsing.py   screenshots of the viewer and the web UI
demo_page.py, install_page.py          the two pages that run Python in the browser
"""
