"""Continues a savepoint with corrected code (docs/internals/frames.md)."""
