"""The website's demo page, which runs simulated nodes in a browser.

`presenter.py` builds the view states and executes the commands. The browser loads the other files:

    index.html, page.css   markup and styles; the colours are in palette.css, which is generated
    page.js                entry point: renders view states and sends commands
    topology.js            the topology view, which renders a host_ui.model.presentation.scene.Scene
    card.js                a node's card in the topology view, with its lamps and buttons
    apps.js                the examples and the app's output
    editor.js              the code editor, CodeMirror
    dom.js                 helpers for HTML elements
    links.js               encodes an app in a URL
    compile.js             MicroPython's compiler, mpy-cross
    backend.js             starts the web worker, and replaces it if an app blocks it
    worker.js              the web worker, which runs the nodes (tools.demo.browser_demo)
    python.js              loads Pyodide
"""
