"""Runs scripts and notebooks through the real engine, without a daemon, a shim or a kernel. Start with runs.py.

The package needs the kernels' Python, with build/python and tests/lib on its path. pytest's Python reaches it
through client.py.
"""
