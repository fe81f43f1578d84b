"""Savepoints of a job with several ranks, each of which is a run.

Start with exchange/agreement.py, and then rank.py. The ranks run on from a round only once all have captured,
so that none changes a file before every undo log has started.

NCCL has not been run. These rules come from reading PyTorch's ProcessGroupNCCL.cpp:

- Its count is a plain number that rises when a collective is enqueued. So the timer may read it, and a rank
  waits for its GPU before it joins a round. A group such as "cpu:gloo,cuda:nccl" has a count for each back end.
- send() and recv() raise another counter, so they end a job's savepoints.
- A work's event must not be polled while a CUDA graph is captured, so only collectives on the CPU are polled.
"""
