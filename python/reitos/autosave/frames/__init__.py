"""Where a running cell stands: its frames, progress and output (docs/internals/design.md).

Once the loop goes on, a savepoint must refer to none of the program's objects, even while it is being written.
Otherwise they would outlive their last use, and calls such as ndarray.resize() would refuse.
"""
