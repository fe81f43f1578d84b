"""Savepoints inside long cells, and continuing a cell from one (docs/guides/long-cells.md).

A cell's top-level statements are instrumented as it is compiled (sites.py), so that its *position* can be saved
with its variables: the statement that runs next, and the state of each loop and `with` block around it. To
continue, the cell is compiled again in a form that starts at that position.

Positions are stored in saved states, so they consist of built-in containers and the notebook's own objects.
"""


class NotResumable(Exception):
    """The cell cannot continue from the current point. The text completes "cannot continue because"."""
