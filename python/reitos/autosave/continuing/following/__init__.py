"""Follows a set-up that runs again to the loops of its savepoint, for a plan and for a rebuild alike."""
