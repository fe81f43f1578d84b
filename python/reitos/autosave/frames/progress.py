"""How far a cell has come at a savepoint: its loops' counters, and the last line of output."""

from __future__ import annotations

import ast
import itertools
import json
import re
import types
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from reitos.autosave.frames.call_stack import ADAPTED_LOOP, Level, is_library, is_placeholder, items_taken
from reitos.resources import job_values, known_keys
from reitos.state.common.errors import capture_setting
from reitos.state.frames import frame_reader
from reitos.state.frames.syntax import NEXT_ITEM
from reitos.state.objects import attributes, built_in
from reitos.state.process import secret_values
from reitos.wording.messages import in_file, message

COUNTERS_MAX, NAME_MAX, LINE_MAX = 3, 30, 120
LIBRARY_COUNTERS = re.compile("epoch|step|batch|iteration")
UNIT = r"(?:\w+_)?(epoch|step|batch|iteration|iter|episode|fold|trial)"
UNITS = re.compile(UNIT + "(?:_(?:i|id|idx|index|num|no))?")
TOTALS = re.compile(UNIT + "e?s", re.IGNORECASE)
SCOPE = re.compile("_(?:in|of|per|this|since|within)_.*")  # as in `steps_in_epoch`, which counts steps
INDICES = re.compile("i|j|b|n|it|idx|index")
STEPS = {"step", "batch", "iteration"}  # the units below which a loop only does a part of one step
VALUE_ITERATORS = type(iter([0])), type(iter((0,))), itertools.product
ESCAPES = re.compile(r"\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b\n]*(\x07|\x1b\\))")
BAR_LABEL = re.compile(r"</progress>\s*((?:(?!</?[a-z]).)*)")  # the text beside an HTML bar, up to the next tag
WARNING = re.compile(r"^\S+:\d+: \w*Warning: .*\n  \S.*$", re.MULTILINE)  # with the source line that it quotes
OUTPUTS_SEARCHED = 20
LINE_SEARCHED = 4096  # characters


class Counter(NamedTuple):
    name: str
    value: Any  # an integer of Python or NumPy
    is_innermost: bool  # the cell is at a boundary of this very loop
    unit: str = ""  # what it counts, if its loop tells that
    follows_gap: bool = False  # it starts over in an enclosing loop that has no counter
    is_listed: bool = False  # its loop takes it from a list of values


def is_counter(value: object) -> bool:
    if type(value) is int:
        return value.bit_length() < 64
    return type(value).__module__ == "numpy" and type(value).__name__.startswith(("int", "uint"))


def counts_epochs(name: str) -> bool:
    """Returns True for `start_epoch`, and False for `steps_in_epoch`."""
    return "epoch" in SCOPE.sub("", name)


def _limits(test: ast.AST) -> list[ast.AST]:
    """Returns `total` for `self.done < total`."""
    found: list[ast.AST] = []
    for node in ast.walk(test):
        if not isinstance(node, ast.Compare) or isinstance(node.left, ast.Constant):
            continue
        if isinstance(node.ops[0], (ast.Lt, ast.LtE)):
            found += ast.walk(node.comparators[-1])
    return found


def _find_counter(level: Level, loop: ast.AST) -> tuple[str, Any]:
    """Returns the name and value of the loop's counter, or an empty name.

    That is the first target of a `for`, or the first integer that a `while` tests, other than its limit. An
    attribute counts only if it is named like `self.step`.
    """
    if isinstance(loop, ast.For):
        nodes = getattr(loop.target, "elts", [loop.target])[:1]
    else:
        assert isinstance(loop, ast.While)
        nodes = [node for node in ast.walk(loop.test) if node not in _limits(loop.test)]
        if isinstance(loop.test, ast.Constant):
            nodes = [statement.target for statement in loop.body if isinstance(statement, ast.AugAssign)]
    for node in nodes:
        match node:
            case ast.Name(name):
                value = frame_reader.value_of(level.frame, name)
            case ast.Attribute(ast.Name(owner), name) if UNITS.fullmatch(name):
                value = attributes.instance_dict(frame_reader.value_of(level.frame, owner)).get(name)
            case _:
                continue
        if is_counter(value):
            return name, value
    return "", None


def _unit_of_total(loop: ast.AST) -> str:
    """Returns "epoch" for `range(args.epochs)` or `tqdm(range(1, num_epochs + 1))`."""
    call = getattr(loop, "iter", None)
    if isinstance(call, ast.Call) and call.args and ast.unparse(call.func).endswith("tqdm"):
        call = call.args[0]
    if not isinstance(call, ast.Call) or not ast.unparse(call.func).endswith("range"):
        return ""
    if len(call.args) not in (1, 2):
        return ""
    total = ast.unparse(call.args[-1]).removesuffix(" + 1").rpartition(".")[2]
    match = TOTALS.fullmatch(total)
    return match[1].lower() if match else ""


def variables_of(frame: types.FrameType) -> dict[str, object]:
    """Returns the values of a function's variables."""
    return {name: frame_reader.value_of(frame, name) if type(value) is types.CellType else value
            for name, value in frame_reader.read_variables(frame).items()}


def ask_adapter(level: Level) -> dict[str, int] | None:
    """The epoch and step of a library's trainer, if the level is one of its methods."""
    if level.definition is None:
        return None
    trainer = frame_reader.value_of(level.frame, "self")
    read = built_in.inherited(built_in.trainers, type(trainer))
    if read is None:
        return None
    variables = variables_of(level.frame)
    found: dict[str, int] | None = capture_setting("the progress of a training", read, trainer, variables)
    return found


def _is_library_counter_shown(name: str, has_gap: bool) -> bool:
    """Returns whether a counter of a library's loop tells the user how far the run has come.

    has_gap: an enclosing loop has no counter, so this one starts over without a visible reason.
    """
    if counts_epochs(name):
        return True
    if has_gap:
        return False
    return LIBRARY_COUNTERS.search(name) is not None


def _counters(levels: list[Level]) -> Iterator[Counter]:
    """Outermost first. A trainer's own account replaces the loops from there on.

    Inside a loop without a counter, a library's "batch" or "step" may count anything, and is left out.
    """
    is_in_epoch = has_gap = False
    is_outermost = True
    for level in levels:
        if found := ask_adapter(level):
            yield from (Counter(name, value, is_innermost=False) for name, value in found.items())
            return
        for loop in level.path:
            if not isinstance(loop, (ast.For, ast.While)):
                continue
            is_innermost = level is levels[-1] and loop is level.path[-1]
            name, value = _find_counter(level, loop)
            is_users = not is_library(level.frame.f_code)
            iterator = level.stack().iterators.get(loop) if is_in_epoch else None
            taken = batches_taken(iterator)
            if name and (is_users or _is_library_counter_shown(name, has_gap)):
                unit = _unit_of_total(loop) if is_outermost else "step" * (taken is not None)
                is_in_epoch = counts_epochs(name) or unit == "epoch"
                is_listed = type(level.stack().iterators.get(loop)) in VALUE_ITERATORS
                yield Counter(name, value, is_innermost, unit, has_gap, is_listed)
                has_gap = False
            else:
                if taken is None and is_innermost and is_users:
                    taken = items_taken(iterator)  # further out, a list is one of phases or callbacks
                has_gap = not taken
                if taken:
                    is_in_epoch = False
                    yield Counter("step", taken, is_innermost)
            is_outermost = False


def batches_taken(iterator: object) -> int | None:
    """For a loop without a counter, such as `for x, y in tqdm(loader)`."""
    from reitos.state.pytorch.loader_iterators import RestoredLoaderIterator
    if type(iterator) is enumerate:
        return batches_taken(iterator.__reduce__()[1][0])
    if type(iterator) is types.GeneratorType and iterator.gi_frame is not None:
        if iterator.gi_frame.f_globals.get("__name__") == "tqdm.notebook":  # it wraps the plain bar's generator
            return batches_taken(frame_reader.value_of(iterator.gi_frame, "it"))
        if iterator.gi_frame.f_globals.get("__name__") == "tqdm.std":  # it counts an item once it is done
            done = frame_reader.read_variables(iterator.gi_frame).get("n")
            return done + 1 if type(done) is int else None
    if type(iterator) is RestoredLoaderIterator:
        return iterator.count_batches()
    taken = attributes.instance_dict(iterator).get("_num_yielded")
    return taken if type(taken) is int else None


def describe_counters(levels: list[Level]) -> str:
    """As in "epoch=3 step=120", outermost first. Empty if no loop counts."""
    return format_counters((counter.name, counter.value) for counter in _counters(levels))


def format_counters(counters: Iterable[tuple[str, object]]) -> str:
    """Returns the first names and values, as in "epoch=3 step=120"."""
    found = (f"{'iteration' if is_placeholder(name) else name[:NAME_MAX]}={value}" for name, value in counters)
    return " ".join(list(dict.fromkeys(found))[:COUNTERS_MAX])


def _unit_of(counter: Counter) -> str:
    match = UNITS.fullmatch(counter.name)
    if SCOPE.search(counter.name):
        match = re.fullmatch(UNIT + "(?:e?s)?", counter.name.partition("_")[0])
    unit = match[1] if match else counter.unit
    return "iteration" if unit == "iter" else unit


def _describe_counter(counter: Counter, outer: list[str]) -> str | None:
    """Returns a text such as "step 1,250", or None if those of the enclosing loops, `outer`, say enough."""
    name, value = counter.name, counter.value
    outer_units = [word.partition(" ")[0] for word in outer]
    unit = _unit_of(counter)
    if unit == "step" and "batch" in outer_units:
        return None  # it counts the parts of one batch, and "step 0" would suggest the run's start
    if unit and unit not in outer_units:
        return f"{unit} {value:,}"
    if is_placeholder(name) or INDICES.fullmatch(name):
        if outer_units[-1:] == ["epoch"]:
            return f"step {value:,}"
        if len(outer) == 2 and "=" not in outer[1]:
            return None  # "epoch 4, batch 9" needs no "i = 1"
    if not is_placeholder(name):
        is_helper = counter.follows_gap or STEPS.intersection(outer_units)
        return None if is_helper and not unit else f"{name[:NAME_MAX]} = {value}"
    if "iteration" in outer_units:
        return None
    return f"iteration {value:,}"


def _loops(levels: list[Level]) -> list[tuple[Level, ast.For | ast.While]]:
    """Returns the running loops, outermost first, other than ours that stands for joblib's."""
    return [(level, node) for level in levels if level.frame.f_globals.get("__name__") != ADAPTED_LOOP[0]
            for node in level.path if isinstance(node, (ast.For, ast.While))]


def _name_loop(level: Level, loop: ast.For | ast.While) -> str:
    return in_file(f"the loop on line {loop.lineno}", level.frame.f_code.co_filename)


def _counts_steps(name: str) -> bool:
    return _unit_of(Counter(name, 0, False)) in STEPS


def name_inner_loop(levels: list[Level]) -> str:
    """Names the innermost loop if its iterations may not be the run's steps, as an evaluation's are not.

    Returns "" for the only loop, for a trainer's own, and for one that calls its iterations steps.
    """
    loops = _loops(levels)
    if len(loops) < 2:
        return ""
    level, loop = loops[-1]
    if ask_adapter(level) or _counts_steps(_find_counter(level, loop)[0]):
        return ""
    return _name_loop(level, loop)


def _locate_in_epoch(levels: list[Level]) -> str:
    """Says how far an epoch has come whose inner loops have no counter, as in "step 120"."""
    loops = _loops(levels)
    for level, loop in loops:
        for node in ast.walk(loop):
            match node:
                case ast.AugAssign(ast.Name(name), ast.Add()) if _counts_steps(name):  # `global_step += 1`
                    if is_counter(value := frame_reader.value_of(level.frame, name)):
                        return f"step {value:,}"
    return f"in {_name_loop(*loops[-1])}"


def describe_place(levels: list[Level]) -> str | None:
    """As in "at epoch 3, step 1,250". None unless the counters are like those of a training.

    It leaves out what counts no progress: a setting from a list, and the index of a loop within one step.
    """
    counters = [each for each in _counters(levels) if _unit_of(each) or not each.is_listed][:COUNTERS_MAX]
    if len(counters) < 2 and not any(map(_unit_of, counters)):
        return None
    if counters[0].follows_gap and _unit_of(counters[0]) != "epoch":
        return None
    words: list[str] = []
    for counter in counters:
        if f"{counter.name} {counter.value:,}" in words:
            continue  # an inner `while` tests the counter of an outer loop
        word = _describe_counter(counter, words)
        if word is None:
            break
        words.append(word)
    if len(counters) == 1 and counters[0].is_innermost and levels[-1].point[0] == NEXT_ITEM:
        return message("place-at", position=f"the end of {words[0]}")
    is_only_epoch = len(words) == 1 and _unit_of(counters[0]) == "epoch"
    if is_only_epoch and not counters[0].is_innermost and len(_loops(levels)) > 1:
        words.append(_locate_in_epoch(levels))  # "epoch 1" alone would suggest its start
    return message("place-at", position=", ".join(words))


def last_line_in(text: str, mask: Callable[[str], str] = secret_values.masked_text) -> str:
    """Returns the last printable line, apart from Python's warnings.

    Secrets are masked first, because a part of one would not be found.
    """
    if not text:
        return ""
    plain = mask(ESCAPES.sub("", mask(text)))
    plain = known_keys.MARKER.sub(job_values.MASK, plain)  # reading a version would turn a marker into its key
    for line in reversed(WARNING.sub("", plain).splitlines()):
        printable = "".join(each if each.isprintable() else " " for each in line[:LINE_SEARCHED])
        if shown := " ".join(printable.split()):
            return shown if len(shown) <= LINE_MAX else shown[:LINE_MAX - 1] + "…"
    return ""


def last_line(outputs: list[dict[str, Any]], namespace: dict[str, Any] | None = None) -> str:
    """Returns the last line of a cell's outputs. Without a namespace, any thread may call it."""
    def mask(text: str) -> str:
        if namespace is None:
            return secret_values.masked_text(text)
        return str(json.loads(secret_values.masked_output(text, namespace)))

    for output in reversed(outputs[-OUTPUTS_SEARCHED:]):
        data = output.get("data", {})
        text = data.get("text/plain") if len(data) == 1 else output.get("text")
        html = data.get("text/html")
        if isinstance(html, str) and "</progress>" in html and (label := BAR_LABEL.search(mask(html))):
            text = label[1]
        if isinstance(text, str) and (line := last_line_in(text, mask)):
            return line
    return ""
