"""Corrects the user's modules whose files have changed since a savepoint.

A module that this process imported from the new file already has new functions, but the savepoint may hold old
ones, such as closures and running frames. A module that was edited after its import is updated in place.

For example, after an edit to `loss()` in utils.py, both `utils.loss` and a reference to it in a saved trainer
run the new code.
"""

from __future__ import annotations

import linecache
import os
import sys
import zlib
from typing import Any

from reitos.autosave.corrections import importers
from reitos.autosave.corrections.plan import Plan
from reitos.autosave.corrections.revision import Revision
from reitos.autosave.corrections.units import Correction, Unit
from reitos.state.common import names
from reitos.state.process import modules


def correct(plan: Plan, name: str, saved_sum: int | None, edited: bytes | None,
            main: dict[str, Any]) -> None:
    """Drafts in `plan` the correction of the module `name`, and of the variables imported from it.

    `saved_sum` is the CRC-32 of its text at the savepoint. `edited` is its file's text, if this process has
    imported an older one. `main` has the notebook's globals.
    """
    namespace = vars(sys.modules[name])
    texts = modules.known_texts(name)  # the last is the one that this process runs
    if not texts:  # it is native code
        return
    path = namespace["__file__"]
    label = os.path.basename(path)
    where = f" of {label}"
    linecache.checkcache(path)
    text = texts[-1] if edited is None else edited
    new = Unit.parse(text, path, where)
    before = dict(namespace)
    for old in texts:
        if old == text:
            continue
        if old is texts[-1] or zlib.crc32(old) == saved_sum:
            Correction(Unit.parse(old, path, where), new, namespace, where, plan).reload()
    if edited is not None:
        plan.defer(modules.note_updated, name, edited)
    plan.revisions.append(Revision(namespace, None, new.source, path))
    plan.changed.append(label)
    importers.update(plan, name, before, main, names.cell_sources(main))
    loaded = modules.sums().keys() & (sys.modules.keys() - {name})
    for other in loaded:
        sources = [text.decode(errors="replace") for text in modules.known_texts(other)[-1:]]
        importers.update(plan, name, before, vars(sys.modules[other]), sources)
