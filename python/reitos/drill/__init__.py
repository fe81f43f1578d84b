"""What the drills of a script (script/drill) and of a cell (kernel/cell_drill.py) have in common.

script/drill/supervisor.py and kernel/cell_drill.py open with the steps.
"""
