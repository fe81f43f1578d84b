"""Continues a job on another number of ranks, which is called *resizing* it (docs/internals/design.md).

Resizing is a floor (rebuild/floor.py) with the opposite default. The number of ranks has gone into any value of
the set-up, from a sampler to a count of steps, so values stay fresh unless the loop has changed them.

1. script/ranks/other_size.py finds the savepoints of all old ranks.
2. attempt.py runs the set-up, and route.py ends it at the loop that takes the batches.
3. slots.py walks the saved and the fresh objects by their names. It asks loop_names.py what the loop assigns.
4. transfer.py loads what the loop has learned, and sharding.py deals the shards of FSDP2 to the new ranks.
5. passes.py deals the rest of the running epoch, and trainers.py moves the counters of the libraries to it.
6. attempt.py shows the lines of plan.py, and only then returns the files.
"""
