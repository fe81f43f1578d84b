"""Chooses the savepoint for `reitos run --resume --from VERSION`. The class GoingBack then returns to it."""
