"""Keeps the output that a REITOS kernel produces under Jupyter Server while no tab shows it.

When a tab disconnects, a Watcher (watcher.py) polls the kernel's journal and writes the cells that were still
running or queued into the notebook. It writes through the server's contents manager, so that save hooks, trust
and jupytext work. Notebooks (notebooks.py) hides those writes from the conflict check of a tab that is still
open, and keeps that tab's next save from undoing them. server.py connects both to the server.
"""
