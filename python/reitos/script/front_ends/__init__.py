"""A run that starts torchrun or another launcher passes the job on to it (docs/internals/design.md)."""
