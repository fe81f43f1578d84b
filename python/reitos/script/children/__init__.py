"""Ranks that a script or a cell starts itself, and the runs of all children; see docs/internals/children.md."""
