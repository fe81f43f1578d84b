"""Gives a cell that is tagged volatile new unseeded random numbers, although cells above it are reused.

All states of an unseeded global stream are equivalent while no variable holds one, so the stream is seeded
again. A generator object may have copies and children, so the cell that created it runs again instead
(Planner.needs_fresh_numbers). Any other generator continues, and the run says so.
"""

from __future__ import annotations

import functools
import hashlib
import random
import re
from types import ModuleType

from reitos.audit.cache import Json
from reitos.patches import import_hooks
from reitos.random_generators import NUMPY, PYTHON, TORCH
from reitos.repeat.planner import Planner
from reitos.repeat.process_state import serialize
from reitos.repeat.random_sources import CONTINUED, ENTROPY, RESET, SEEDED, Source, trace_sources
from reitos.repeat.report import describe_input
from reitos.repeat.seed_watch import SeedWatch

STREAMS = {"random:python": PYTHON, "random:numpy": NUMPY, "random:torch": TORCH}
# Code with these words may keep the state of a stream.
READS_STATE = {
    "random:python": {"getstate"},
    "random:numpy": {"get_state", "get_bit_generator"},
    "random:torch": {"get_rng_state", "initial_seed", "default_generator"},
}
SEEDS_FROM_ENTROPY = re.compile(r"\.seed\((None)?\)")  # for generators in C, which SeedWatch cannot hook


def make_unseeded_state(key: str) -> object:
    generator = STREAMS[key]
    if generator is PYTHON:
        return random.Random().getstate()
    if generator is NUMPY:
        return generator.load().RandomState().get_state()
    fresh = generator.load().Generator()
    fresh.seed()
    return bytes(fresh.get_state().tolist())


class FreshNumbers:
    """One per kernel. Create it before anything that changes a stream when its library is imported."""

    def __init__(self, planner: Planner, watch: SeedWatch) -> None:
        self._planner, self._watch = planner, watch
        # A stream that starts alike in two kernels was seeded, as by --seed or a startup file.
        self._origins: dict[str, str] = {}
        self._sources: dict[str, Source] = {}
        self._replaced: dict[str, tuple[object, bytes]] = {}  # the old state, and the new one serialized
        self._seeded: dict[str, bool] = {}
        self._has_unseeded_object = False
        for key, generator in STREAMS.items():
            import_hooks.when_imported(generator.module, functools.partial(self._note_origin, key))

    def _note_origin(self, key: str, module: ModuleType) -> None:
        self._origins[key] = hashlib.sha256(serialize(STREAMS[key].get_state(module))).hexdigest()

    def begin_cell(self) -> None:
        self._sources, self._replaced = trace_sources(self._planner.records), {}
        if self._planner.needs_fresh_numbers(len(self._planner.done)):
            for key in self._origins.keys() & self._sources.keys():
                if self._sources[key].origins - {self._origins[key]}:
                    old = STREAMS[key].capture()
                    STREAMS[key].restore(make_unseeded_state(key))
                    self._replaced[key] = old, serialize(STREAMS[key].capture())
        self._watch.begin_cell()

    def stop(self) -> None:
        """Call as soon as the cell has ended."""
        self._seeded = self._watch.find_seeded_streams()
        self._has_unseeded_object = self._watch.has_unseeded_object()

    def find_exposed(self, words: set[str]) -> set[str]:
        """The unseeded streams whose state the cell may have kept. `words` are those of the code it reaches."""
        if self._planner.seeding:
            return set()
        return {key for key in self._origins if words & READS_STATE[key] and self._is_unseeded(key)}

    def _is_unseeded(self, key: str) -> bool:
        if key in self._seeded:
            return self._seeded[key]
        return key not in self._sources or bool(self._sources[key].origins)

    def end_cell(
        self, record: Json, code: str, exposed: set[str], holders: set[str], replayed: set[str]
    ) -> None:
        """Completes the record. `holders` are the written variables that contain a generator."""
        may_take_entropy = bool(SEEDS_FROM_ENTROPY.search(code))
        actions = {key: CONTINUED for key in record["tokens"] if key in STREAMS}
        for key in actions:
            if key in exposed:
                actions[key] = ENTROPY
            elif self._seeded.get(key):
                actions[key] = RESET
            elif key in self._seeded:
                actions[key] = ENTROPY if may_take_entropy else SEEDED
        record["stream_origins"] = {key: self._origins[key] for key in sorted(actions.keys() - replayed)}
        for name in sorted(holders):
            actions[f"var:{name}"] = ENTROPY if may_take_entropy or self._has_unseeded_object else CONTINUED
        record["generators"] = actions
        for key, (old, new) in self._replaced.items():
            if key not in actions and serialize(STREAMS[key].capture()) == new:
                STREAMS[key].restore(old)  # unused, so the cells below keep their numbers
        if self._planner.cells[len(self._planner.done)]["volatile"]:
            self._check_draws(record)

    def _check_draws(self, record: Json) -> None:
        """Lists the cells that must run for this one, and reports the generators that repeat their numbers."""
        planner = self._planner
        changed = {*record["generators"], *(key for key in record["tokens"] if key.startswith("random:"))}
        entropy_cells: set[int] = set()
        repeated: dict[int, str] = {}
        for key in sorted(changed - self._seeded.keys()):
            if not record["inputs"].get(key):
                continue
            source = self._sources.get(key)
            if source is None and key.startswith("var:"):  # older records do not list their generators
                source = Source(planner.state.variables[key[4:]].producer)
            if source is not None:
                entropy_cells |= source.entropy_cells
                if self._may_repeat(source):
                    repeated.setdefault(min(source.entropy_cells, default=source.cell), key)
        record["entropy_cells"] = sorted(planner.codes[index] for index in entropy_cells)
        planner.notes += [
            f"Cell {len(planner.done) + 1} may repeat its random numbers: {describe_input(key)} continues from "
            f"cell {index + 1}. Unless its seed is fixed, also tag the cell that chooses the seed volatile."
            for index, key in repeated.items()
        ]

    def _may_repeat(self, source: Source) -> bool:
        planner = self._planner
        if source.entropy_cells:
            return any(planner.done[index]["reused"] for index in source.entropy_cells)
        if source.origins or planner.seeding or planner.cells[source.cell]["volatile"]:
            return False
        return any(cell["reused"] for cell in planner.done[: source.cell + 1])  # one may have drawn the seed
