"""Pairs a savepoint's objects with live ones, and loads them in place (docs/internals/design.md).

protocols.py opens with the table of what is paired. Saved values win, with these exceptions and additions:

- In a library's object, an integer stays fresh if it is named like a handle or a port, or if both values look
  like addresses. Such an object also keeps the attributes that the savepoint lacks.
- Objects of threading, multiprocessing, logging and similar modules get only their payload, such as a queue's
  items.
- An object that takes its reducer's state keeps the live value of each attribute that this state leaves out.
- A set of plain values replaces the fresh one if filling that would give another order.
- An array or tensor of another shape replaces the fresh one. A parameter of another shape is a failure, unless
  one of the two is empty, as a shard is that has been put away.
- The exit methods of running `with` blocks stay those of the set-up.
"""
