"""Returns the files of a continued cell to its savepoint: all of them, or none (docs/internals/file-undo.md).

While a cell runs, written_files.py turns audit events into records of an undo log. To continue, plan.py
compares the log with the file system, and rewind.py carries out the plan. later_files.py keeps the newer files
that stay in place, when the cell reaches them. undo_space.py bounds the disk space of the logs.
"""
