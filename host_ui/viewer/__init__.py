"""The desktop viewer. No other package uses Qt."""
