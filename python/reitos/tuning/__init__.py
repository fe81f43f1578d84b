"""Hardware-aware hyperparameter search on Optuna and sticky contexts; see docs/guides/tuning.md.

tune.py is the entry point. coordinator.py owns the study, and asks assignment.py which search space a free
worker should sample. Workers reach their trials through remote_trial.py and trial_server.py. This file imports
nothing, because workers and the assignment code do not need Optuna.
"""
