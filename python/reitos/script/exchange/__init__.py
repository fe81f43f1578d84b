"""How the ranks of a job exchange values, and agree on a savepoint (docs/internals/design.md)."""
