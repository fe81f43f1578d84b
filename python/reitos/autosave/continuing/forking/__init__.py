"""Starts a new run at the savepoint of another (docs/internals/design.md).

fork.py lists the steps. A fork only reads the original's history, undo log and files, and takes none of its
locks. It copies no version: its first savepoint is a complete save in its own history, and is due at once.
"""
