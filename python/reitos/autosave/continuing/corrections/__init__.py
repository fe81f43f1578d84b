"""Continues a savepoint with corrected code (docs/internals/design.md).

Start with corrections.py, which runs the steps, and draft.py, which collects their results.

Corrections are applied before the plan's other lines, because they were drafted with the old settings. New
assignments and edited defaults follow those lines, and read their values. Every change is read back after that.
Unedited functions get the new code objects too, so that tracebacks and later savepoints find their lines.
"""
