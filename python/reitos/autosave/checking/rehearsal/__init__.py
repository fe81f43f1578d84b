"""Loads a savepoint in a scratch process while its run goes on (docs/internals/design.md).

rehearsals.py decides when. The run takes the data folder's lock, and pauses only while the store prepares the
savepoint's image. process.py then starts loading.py under a supervisor (reitos/scratch), and blame.py decides
whether a failure is the savepoint's.
"""
