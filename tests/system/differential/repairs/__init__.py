"""Programs with a fault that strikes late, and its repair: see ../README.md."""
