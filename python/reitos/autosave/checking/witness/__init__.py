"""Records the steps after each savepoint, and compares them when a continued run repeats them.

docs/internals/design.md explains the idea, and docs/internals/formats.md has the format.

recorder.py writes a witness, and verifier.py follows it. probes.py chooses the values, and comparison.py and
outputs.py judge them. Three rules involve other packages:

- A plan excuses a difference, unless it has changed only variables that the program passes to sleep(), or only
  code that runs after the outermost running loop. A new import, an edited module, an edited function of a
  notebook and any edited code of a rebuilt run excuse it in any case.
- Matching steps do not verify a run with a gap of unknown state. Equal batches and generators alone verify
  nothing.
- A restored script is rebuilt only for a *decisive* difference. That excludes results, files, and anything on
  another GPU model or library version. On a GPU, it also excludes floats unless the loss shows them.
"""
