"""Host tools: the command line, the flasher, the simulator and the demo."""
