"""Imports the modules that only taking and loading savepoints need.

The code that uses them imports them inside its functions, so that a script can start without them
(script/common/preload.py). A kernel imports this module at its start, and a script at its first savepoint.
"""

import importlib

NAMES = """
    autosave.checking.reach.lasting_obstacle
    autosave.checking.reach.needs
    autosave.checking.witness.places
    autosave.checking.witness.recorder
    autosave.checking.witness.steps
    autosave.clocks.moments
    autosave.continuing.corrections.policy
    autosave.files.checks.replaced_outputs
    autosave.files.checks.rewritten
    autosave.files.format_1
    autosave.files.import_writers
    autosave.files.inputs.changed
    autosave.files.inputs.lines
    autosave.files.inputs.pacing
    autosave.frames.learning
    autosave.frames.loss
    autosave.frames.position
    autosave.frames.run_magic
    autosave.planning.changes
    autosave.planning.consent
    autosave.planning.report
    autosave.records.fork_point
    autosave.saving.stopping.interrupt_scope
    resources.pool_cuda
    scratch.process
    state.common.context_variables
    state.objects.fingerprint
    state.objects.generators
    state.objects.load
    state.objects.native_types
    state.objects.placeholders
    state.objects.round_trip
    state.objects.service_threads
    state.objects.temporary_folders
    state.objects.workers
    state.process.replaced_code
    state.process.ties
    state.process.unseen
    state.pytorch.loader_iterators
    state.pytorch.stream_pool
    state.restoring.creating_statement
    state.restoring.image_loader
    state.restoring.recompute_risks
    state.saving.flushing
    state.saving.image_writer
    state.saving.weight_files
""".split()

for name in NAMES:
    importlib.import_module(f"reitos.{name}")
