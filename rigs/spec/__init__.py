"""Model checking and trace validation of the specification in spec/ (docs/specification.md)."""
