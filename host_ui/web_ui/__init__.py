"""The web UI, which shows one cluster in a browser.

`presenter.py` builds the view states and executes the commands. The browser loads the other files:

    index.html, page.css   markup and styles; the colours are in palette.css, which is generated
    page.js                entry point: renders view states and sends commands
    topology.js            the topology view, which renders a host_ui.model.scene.Scene
    card.js                a node's card in the topology view, with its lamps and buttons
    wall.js                a dashboard of switches and numbers for a wall-mounted tablet
    apps.js                the in-browser demo's examples and app output
    editor.js              its code editor, CodeMirror
    dom.js                 helpers for HTML elements
    links.js               encodes an app in a URL
    compile.js             MicroPython's compiler, mpy-cross
    source.js              the connection to the backend: a web worker or a server
    worker.js              the in-browser demo (tools.demo.browser_demo)
    python.js              loads Pyodide
"""
