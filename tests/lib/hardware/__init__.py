"""Runs the GPU tests on real GPUs, for `make check-gpu`. See tests/README.md."""
