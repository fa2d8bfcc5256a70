"""Decoders for what a node reports about itself, or prints."""
