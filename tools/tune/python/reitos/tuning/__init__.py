"""Hardware-aware hyperparameter search on Optuna and sticky contexts; see docs/tools/tuning.md.

tune.py checks the arguments, and search.py starts the workers. coordinator.py owns the study, and asks
scheduler.py which new trial a free worker should run. In a worker, objective.py runs it on remote_trial.py,
which reaches study_service.py through trial_server.py.

If trials can be saved, saving_objective.py takes the place of objective.py. trial_steering.py answers their
reports, with the decisions of schedulers.py, and saved_trials.py keeps their savepoints.

This file imports nothing, because the policies do not need Optuna.
"""
