"""The desktop viewer. No other package uses Qt.

From the bottom up:

    widgets/    building blocks that know nothing of a cluster
    source/     where a window's history comes from
    stage/      the picture of the nodes and their frames
    panels/     the panels beside that picture
    controls/   the bars and banners around it
    window      the main window, which drives all of these
    app         the entry points
"""
