"""Ranks that a script or a cell starts itself, and the runs of all children.

Start with parent.py. Each rank takes a savepoint before it reads its arguments, which starts its undo log. The
ranks undo their own writes, so a parent that repeats the call does not search for unseen changes.

Under Lightning's "ddp" (same_script.py), rank 0 passes SIGTERM on, reports its savepoint, and only then waits
for the others. Meanwhile it hides their exit codes from Lightning's observer thread, which would kill the job.
"""
