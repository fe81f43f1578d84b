"""The plan for continuing a run: what differs from its savepoint, and whether the user must decide."""
