"""A script, or all ranks of a job, step aside for others and continue (docs/internals/scripts-in-queue.md)."""
