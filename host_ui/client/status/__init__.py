"""Decoders for what a node reports about itself."""
