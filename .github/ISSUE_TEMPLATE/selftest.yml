name: Self-test report
description: Send us the result of `make selftest`, whether it has passed or failed.
title: "Self-test: "
body:
  - type: markdown
    attributes:
      value: >
        **Do not attach `cluster.toml`, or anything from the folder `private`.**
        They contain your secret, your passwords and your data. `report.md` and `raftnow.log` contain none of these.
  - type: input
    id: boards
    attributes:
      label: Boards
      description: Their product names, and how they get their power.
      placeholder: 3 × ESP32-DevKitC V4, on a powered USB hub
    validations:
      required: true
  - type: textarea
    id: report
    attributes:
      label: Report
      description: Paste the contents of `report.md`, or drop the file here. If the command has named `raftnow.log`, add that too.
    validations:
      required: true
  - type: textarea
    id: checklist
    attributes:
      label: The checklist, and anything else
      description: If you have tried the checklist in docs/how-to/selftest.md, which steps failed, and what did you see?
