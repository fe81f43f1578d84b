"""What a run publishes for `reitos runs` and the dashboard (docs/internals/formats.md)."""
