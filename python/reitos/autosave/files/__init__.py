"""Returns the files of a continued cell to its savepoint (docs/internals/design.md).

While a cell runs, written_files.py turns audit events into records of an undo log. undo_steps.py
compares the log with the file system, and rewind.py takes those steps. later_files.py keeps the newer files
that stay in place, when the cell reaches them. undo_space.py bounds the disk space of the logs.

written_paths.py has the one list of the paths that the cells have changed. Recomputing, moves, the mirror and a
command's steps all use it. None of them may search a folder for outputs, which could be another program's. The
list is incomplete after a program that the preloaded library cannot enter, and beyond 100,000 paths. A cell
then does not count as harmless, a step runs again, and a move or the mirror gives a notice.
"""
