"""The commands `flash`, `update`, `cluster rebuild` and `cluster destroy`."""
