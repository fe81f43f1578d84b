"""Sends the files of a finished run to the mirror, and returns them on a machine that lacks them.

A *result* is a run's last version. It has the run's files (reitos.carry), a label that identifies its command
(label.py), and fingerprints of what the run has read (inputs.py). lookup.py decides whether a result can stand
in for a run. of_script.py and of_notebook.py connect these to scripts and to batch notebooks.

Only a process whose files go to a mirror imports these modules.
"""
