"""Tells the inputs of a run's set-up from those that its loop reads itself, such as samples or a flag file.

A *site* is the main thread's stack at a read. Only a savepoint knows which loops are running, so the sites are
judged there. A site belongs to the loop if it lies in the innermost running loop, or lies in an outer one and
has read the same input twice or very many inputs. In doubt it belongs to the set-up, whose inputs are compared.
"""

from __future__ import annotations

import ast
import opcode
import threading
import types
from collections.abc import Sequence
from dataclasses import dataclass

from reitos import _state

SITES_MAX = 5000
DEPTH_MAX = 200
MANY_READS = 100

RunningCall = tuple[types.CodeType, Sequence[ast.AST]]  # a frame's code, and the nodes around its place
Loop = tuple[types.CodeType, ast.For | ast.While]


@dataclass(eq=False)
class Site:
    calls: list[tuple[types.CodeType, int, int]]  # each frame's code, instruction offset and line
    key: bytes = b""  # identifies the stack, if this is a site of the running cell
    reads: int = 0  # without the deferred ones (deferred_reads.py)
    has_repeated: bool = False
    is_in_loop: bool = False
    may_feed_loop: bool = False  # also if it lies in an outer loop, and so belongs to the set-up

    @property
    def reads_samples(self) -> bool:
        return self.is_in_loop and self.reads > MANY_READS

    def lies_in_loop(self, loops: list[Loop]) -> bool:
        """Returns whether the site belongs to the loop of a savepoint inside these loops."""
        if not self.has_repeated and self.reads < MANY_READS:
            loops = loops[-1:]
        return any(_lies_in(self, *loop) for loop in loops)


SET_UP = Site([], may_feed_loop=True)  # stands for any site that is not known
BEFORE_LOOPS = Site([])  # stands for one outside all loops of an earlier process
LOOP = Site([], is_in_loop=True)  # stands for one in the loop of an earlier process, or in the loop's workers


def is_read_by_loop(sites: Sequence[Site]) -> bool:
    """Returns whether an input with these sites was read by the running loop, and otherwise only by loops."""
    if not any(site.is_in_loop for site in sites):
        return False
    return all(site.is_in_loop or site.has_repeated for site in sites)


def only_feeds_set_up(sites: Sequence[Site]) -> bool:
    """Returns whether an input with these sites is known to have been read outside all running loops only."""
    return bool(sites) and not any(site.is_in_loop or site.may_feed_loop for site in sites)


def loops_of(calls: list[RunningCall]) -> list[Loop]:
    return [(code, node) for code, path in calls for node in path if isinstance(node, (ast.For, ast.While))]


def _outermost_loop(calls: list[RunningCall]) -> tuple[types.CodeType, int] | None:
    return next(((code, loop.lineno) for code, loop in loops_of(calls)), None)


def _lies_in(site: Site, code: types.CodeType, loop: ast.For | ast.While) -> bool:
    for called, offset, line in site.calls:
        if called is not code or not loop.lineno <= line <= (loop.body[-1].end_lineno or 0):
            continue
        if isinstance(loop, ast.While) or line > (loop.iter.end_lineno or 0):
            return True
        if opcode.opname[code.co_code[offset]] == "FOR_ITER":  # the rest of a `for` line runs only once
            return True
    return False


def _list_calls(frame: types.FrameType | None) -> list[tuple[types.CodeType, int, int]]:
    calls: list[tuple[types.CodeType, int, int]] = []
    while frame is not None and len(calls) < DEPTH_MAX:
        calls.append((frame.f_code, frame.f_lasti, frame.f_lineno or 0))
        frame = frame.f_back
    return calls


class Sites:
    """The sites of the running cell. Any thread may call current()."""

    def __init__(self) -> None:
        self._known: dict[bytes, Site] = {}
        self._last_loop: tuple[types.CodeType, int] | None = None  # the outermost one of the last savepoint

    def current(self, caller: types.FrameType) -> Site:
        """Returns the site of a read by `caller`. Another thread reads on behalf of the main one."""
        frame: types.FrameType | None = caller
        main = threading.main_thread().ident or 0
        if threading.get_ident() != main:
            frame = _state.current_frames().get(main)
        key = _state.stack_key(frame)
        if key not in self._known:
            if len(self._known) >= SITES_MAX:
                return SET_UP
            self._known[key] = Site(_list_calls(frame), key)
        return self._known[key]

    def has_stayed_in_loop(self, calls: list[RunningCall]) -> bool:
        """Returns whether the last judged savepoint was inside the same outermost loop as these calls."""
        return self._last_loop is not None and self._last_loop == _outermost_loop(calls)

    def judge(self, calls: list[RunningCall]) -> bool:
        """Marks the sites in the loops of a savepoint's calls. Returns whether it has marked any."""
        self._last_loop = _outermost_loop(calls)
        loops = loops_of(calls)
        has_marked = False
        for site in list(self._known.values()):
            if not site.may_feed_loop and any(_lies_in(site, *loop) for loop in loops):
                site.may_feed_loop = has_marked = True
            if not site.is_in_loop and site.lies_in_loop(loops):
                site.is_in_loop = has_marked = True
        return has_marked

    def close(self) -> None:
        """Releases the cell's code. Its sites keep their verdicts."""
        for site in list(self._known.values()):
            site.calls = []
            site.key = b""
        self._known = {}
        self._last_loop = None
