"""What the drills of a script (script/drill) and of a cell (kernel/cell_drill.py) have in common.

docs/internals/drill.md explains the steps.
"""
