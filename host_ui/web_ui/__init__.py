"""The web UI: one cluster in a browser. `presenter.py` makes its view states and takes its
commands; the other files are what the browser loads.

    index.html, page.css   what there is
    page.js                wires it
    topology.js            the nodes, as host_ui.model.scene has them
    wall.js                switches and numbers, for a tablet on the wall
    links.js               an app in a link
    source.js              where view states come from, and commands go: a worker, or a server
    worker.js              the demo in the browser itself (tools.demo.browser_demo)
    python.js              Python there, for tools/install, too
"""
