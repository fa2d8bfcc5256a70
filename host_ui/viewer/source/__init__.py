"""Where a window's history comes from: a live cluster or a recording."""
