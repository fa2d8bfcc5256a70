"""Model checking and trace validation of spec/ (docs/design/specification.md)."""
