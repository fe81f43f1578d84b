"""Reads running and suspended frames, and re-enters them from source (docs/internals/frames.md)."""


class NotResumable(Exception):
    """Code cannot continue from its current point. Its message completes "cannot continue because"."""
