"""Returns the files of a continued cell to its savepoint (docs/internals/file-undo.md).

While a cell runs, written_files.py turns audit events into records of an undo log. undo_steps.py
compares the log with the file system, and rewind.py takes those steps. later_files.py keeps the newer files
that stay in place, when the cell reaches them. undo_space.py bounds the disk space of the logs.
"""
