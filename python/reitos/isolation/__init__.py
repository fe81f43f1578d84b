"""Has Linux confine a scratch process, and reports what this machine enforces. Start at confinement.py."""
