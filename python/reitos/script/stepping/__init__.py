"""A script, or all ranks of a job, step aside for others and continue (docs/internals/design.md).

A job makes an offer only if all of its ranks have, and no other process of it has a CUDA context. Ranks that a
program has started make none. The ranks vote once their savepoints are durable, and a late vote is a refusal.
Each then kills its children and calls execve(). It keeps its inherited descriptors, the lock on its run file,
its connection and its held files. All other descriptors close, which frees its GPU memory.

If the broker ends after the vote, the job queues with the next one, or continues outside the queue if none
starts.
"""
