"""Saves the state of a script's worker processes. Start at workers.py."""

LINK_ATTRIBUTE = "_reitos_link"  # of a Process that is starting: its end of the side channel
