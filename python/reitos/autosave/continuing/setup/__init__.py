"""Runs the set-up of a program again, to learn what an edit changes (docs/internals/design.md).

The *set-up* is the program up to the entry of the savepoint's outermost running loop, which may be inside a
library's trainer. It runs again only if its code or an input has changed. rerun.py and pair.py start
scratch.py, which forks the *control*, with the saved code and inputs, and then the *edited side*. Each runs
side_run.py.

A set-up cannot run if it takes more than eight training steps, needs a keyboard, or needs a real GPU kernel
while the GPUs are not free. Nor can it if it runs out of memory, does nothing for five minutes, belongs to a
rank that torch.multiprocessing has started, or has a comprehension as its outermost loop. The plan then names
the reason.
"""
