"""Lets the files that a run wrote follow it through the mirror to a machine with other disks.

Each version of a mirrored notebook or script has two internal variables: a manifest (manifest.py), and the
contents of the files that it lists (contents.py). They are stored, deduplicated and mirrored like any other.

service.py connects the two directions, which share inventory.py. At each save, sender.py lists the files that
selection.py has found, and variables.py encodes them. Before a version's other variables are loaded,
receiver.py decides which files this machine needs, and arrival.py puts them in place.

Only a process whose store has a mirror imports this package.
"""
