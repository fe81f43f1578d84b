"""A process's view of its GPUs, cores and memory: requests, the CUDA gate, the broker and limits."""
