"""Runs the GPU work of an unmodified notebook in batch jobs (docs/internals/design.md).

Only the kernels of `reitos cluster up --slurm --on-demand` import this package, apart from the search for
files and their transfer, which reitos.carry shares.

The *restart point* of a cell is its start, or a savepoint before a later statement. Side effects since then are
known from Python's audit events, the bytes that the main thread writes, data sent on open TCP connections, and
writable mapped files. Other uses of send() are not seen. A property of the GPU that no job has recorded, or
that has differed between jobs, counts as a CUDA call.
"""
