"""Programs with a fault that strikes late, and its repair: see docs/internals/differential.md."""
