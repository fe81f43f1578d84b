"""Continues a savepoint with corrected code (docs/internals/frames.md).

Start with corrections.py, which runs the steps, and plan.py, which collects their results.
"""
