"""Reads running and suspended frames, and re-enters them from source (docs/internals/design.md).

A function's source is the block at its first line. For exec() and eval(), it is what an audit hook saw being
compiled. It must compile to the running instructions, because the layout of the stack follows from it: each
enclosing `for` has an iterator there, each `with` item an exit method, and each expression its evaluated
operands.

A generator's copy is advanced to its `yield` when it is restored, which runs none of its own statements. An
`except` block is re-entered by raising a new Exception. Its `as` variable has the saved exception, but
sys.exc_info() gives the new one, so a block with a bare `raise` still ahead is refused.
"""


class NotResumable(Exception):
    """Code cannot continue from its current point. Its message completes "cannot continue because"."""
