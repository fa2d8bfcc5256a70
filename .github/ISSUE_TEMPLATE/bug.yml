name: Bug report
description: A command has failed, a board has crashed, or the viewer has a bug.
body:
  - type: markdown
    attributes:
      value: >
        **Do not paste your terminal, `cluster.toml`, or a console output from the folder `saved`.**
        They can contain your secret, your passwords and your data. `raftnow.log` contains none of these.
  - type: input
    id: command
    attributes:
      label: Command
      description: Only its name, without its arguments.
      placeholder: make flash
    validations:
      required: true
  - type: input
    id: boards
    attributes:
      label: Boards
      description: Their product names, and how they get their power. Or "none", for the demo.
      placeholder: 3 × ESP32-DevKitC V4, on a powered USB hub
    validations:
      required: true
  - type: textarea
    id: log
    attributes:
      label: Log
      description: Drop `raftnow.log` here. The command has named it, and docs/how-to/troubleshooting.md says where it is.
    validations:
      required: true
  - type: textarea
    id: seen
    attributes:
      label: What did you expect, and what did you see?
