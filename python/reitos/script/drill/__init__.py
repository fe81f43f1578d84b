"""`reitos run --resume --drill` (docs/internals/drill.md)."""
