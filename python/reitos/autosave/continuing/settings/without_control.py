"""Restricts an edit whose reference is the savepoint itself, since the old set-up cannot be run again.

Such differences include all that the loop has learned. Only those in loaders, data sets and variables that no
running code writes are taken for the edit's. The others stay as saved, and one line names them.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator

from reitos.autosave.continuing.comparing import fields, iterators, kinds
from reitos.autosave.continuing.comparing.outline import Form
from reitos.autosave.continuing.settings import libraries, naming, own_code
from reitos.autosave.continuing.settings.edit import Edit, Remark, State, Write, reachable
from reitos.autosave.continuing.settings.learned import GENERATORS
from reitos.autosave.continuing.settings.libraries import Role
from reitos.state.common.reflection import ABSENT
from reitos.state.common.restored import abridged
from reitos.state.frames.syntax import called_name
from reitos.state.objects.weights import is_weight
from reitos.wording.messages import message

DATA_HOLDERS = Role.INPUT, Role.DATA_SET
MUTATORS = {"append", "appendleft", "extend", "insert", "pop", "popleft", "popitem", "remove", "clear", "sort",
            "reverse", "add", "discard", "update", "setdefault", "fill", "put", "subtract", "rotate"}
MUTATING_FUNCTIONS = {"shuffle", "heappush", "heappop", "heapreplace", "heappushpop", "insort", "copyto", "at",
                      "setattr", "next"}


def _names_in(target: ast.AST) -> set[str]:
    """Returns the variable or attribute whose value a target such as `self.rows[3]` changes."""
    while isinstance(target, ast.Subscript):
        target = target.value
    if isinstance(target, ast.Attribute):
        return {target.attr, *(_names_in(target.value) if target.attr in ("data", "loc", "iloc", "at") else ())}
    return {target.id} if isinstance(target, ast.Name) else set()


def _mutated(node: ast.AST, functions: dict[str, ast.AST]) -> Iterator[ast.AST]:
    """Yields the expressions whose values the node changes in place, apart from calls of `functions`."""
    if isinstance(node, ast.AugAssign):
        yield node.target
    elif isinstance(node, (ast.Attribute, ast.Subscript)) and not isinstance(node.ctx, ast.Load):
        yield node
    elif isinstance(node, ast.keyword) and node.arg == "out":
        yield node.value
    elif isinstance(node, ast.Call) and getattr(node.func, "id", None) not in functions:
        name = called_name(node)
        if name in MUTATING_FUNCTIONS:
            yield from node.args[:1]
        elif isinstance(node.func, ast.Attribute) and (name in MUTATORS or name.endswith("_")):
            yield node.func.value


def _aliases(node: ast.AST, functions: dict[str, ast.AST]) -> Iterator[tuple[set[str], ast.AST]]:
    """Yields names, and an expression whose objects the node makes them refer to."""
    if isinstance(node, ast.For):
        yield {each.id for each in ast.walk(node.target) if isinstance(each, ast.Name)}, node.iter
    elif isinstance(node, ast.Assign) and isinstance(node.value, (ast.Name, ast.Attribute, ast.Subscript)):
        yield {name for each in ast.walk(node.targets[0]) for name in _names_in(each)}, node.value
    elif isinstance(node, ast.Call):
        called = functions.get(min(_names_in(node.func), default=""))
        if isinstance(called, ast.FunctionDef):
            names = [each.arg for each in called.args.args if each.arg != "self"]
            yield from (({name}, value) for name, value in zip(names, node.args, strict=False))
            yield from (({str(keyword.arg)}, keyword.value) for keyword in node.keywords)


def _written_names(edit: Edit) -> tuple[set[str], set[str]]:
    """Returns the names that the loop or its functions may assign, and those that they may change in place."""
    trees = list(own_code.function_trees(edit))
    first = edit.saved.loop_frame()
    nodes = own_code.loop_nodes(edit)
    assigned = {node.id for node in nodes if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load)}
    is_called_back = first is None or first.is_library
    waiting = list(trees)
    while True:
        used = {name for node in nodes for name in _names_in(node)}
        called = [(function, tree) for function, tree in waiting
                  if is_called_back or function.__name__ in used or "." in function.__qualname__]
        if not called:
            break
        waiting = [each for each in waiting if each not in called]
        nodes += [node for _, tree in called for node in ast.walk(tree)]
    assigned.update(*(node.names for node in nodes if isinstance(node, (ast.Global, ast.Nonlocal))))
    functions: dict[str, ast.AST] = {function.__name__: tree for function, tree in trees}
    mutated = {name for node in nodes for target in _mutated(node, functions) for name in _names_in(target)}
    aliases = [alias for node in nodes for alias in _aliases(node, functions)]
    while more := {name for names, value in aliases if names & mutated
                   for each in ast.walk(value) for name in _names_in(each)} - mutated - {"self"}:
        mutated |= more
    # After `for row in group["weights"]`, writing to `row` also changes what others hold as `weights`.
    keys = {each.slice.value for names, value in aliases if names & mutated for each in ast.walk(value)
            if isinstance(each, ast.Subscript) and isinstance(each.slice, ast.Constant)}
    return assigned, mutated | {key for key in keys if isinstance(key, str)}


def _objects_named(edit: Edit, names: set[str]) -> set[int]:
    """Returns the id() of all that variables and fields with these names hold, apart from data sets.

    A change under one name also shows under every other name of the object.
    """
    holders = [*fields.read(edit.saved).values(), *(value for value in edit.objects.values()
                                                    if not fields.is_opaque(value))]
    roots = [value for holder in holders if not isinstance(holder, (list, tuple, set))
             for key, value in fields.read(holder).items() if key[1] in names]
    stop_at = *libraries.classes(*DATA_HOLDERS), "builtins.type", "builtins.module", "builtins.function"
    return set(reachable(roots, stop_at))


def _is_length(write: Write) -> bool:
    """Returns whether a library counts the field from the data."""
    if not any(map(naming.is_library_field, write.place.chain()[-2:])):
        return False
    return any(write.field_name in rules.lengths for rules in libraries.active())


def _is_inside(write: Write, objects: set[int]) -> bool:
    """Returns whether the write would replace one of the objects, or change an item of one."""
    if write.is_within(*libraries.classes(*DATA_HOLDERS)) or write.place.chain()[0].key[0] == fields.SOURCE:
        return False
    if _is_length(write):
        return False
    if write.place.key[0] == fields.ITEM and id(write.place.holder) in objects:
        return True
    return write.saved is not ABSENT and not kinds.is_plain(write.saved) and id(write.saved) in objects


def _is_edited(write: Write, written: set[str]) -> bool:
    chain = write.place.chain()
    if chain[0].key[0] == fields.SOURCE and len(chain) == 1:
        return True
    if _is_length(write) and naming.is_internal(write.place):
        return True
    if any(place.key[1] in written for place in chain if place.key[0] != fields.ITEM):
        return False
    if kinds.is_a(write.saved, *GENERATORS):
        return False
    for place in reversed(chain):
        if libraries.has_role(place.holder, *DATA_HOLDERS):
            is_progress = any(write.field_name in rules.progress for rules in libraries.active())
            return not (is_progress and naming.is_library_field(write.place))
        if kinds.is_a(place.holder, *libraries.classes(Role.LEARNER), "builtins.generator"):
            return False
    return not any(kinds.is_from_library(place.holder) or naming.is_library_frame(place.holder)
                   for place in chain)


def _is_progress(write: Write) -> bool:
    """Returns whether an iterator's range differs only by the items that the loop has taken."""
    if sys.version_info < (3, 12):  # the iterator keeps its whole range, so any difference is an edit
        return False
    how, name = write.place.key
    is_source = how in (fields.SOURCE, fields.FIXED) and type(name) is int  # only sources are numbered
    return is_source and iterators.is_tail(write.saved, write.value)


def _add_settings(edit: Edit, settings: Edit) -> None:
    """Adds the writes of `settings`, except to fields that get a value already."""
    writes = {(id(write.place.holder), write.place.key): write for write in edit.writes}
    for write in settings.writes:
        key = id(write.place.holder), write.place.key
        if key not in writes:
            edit.writes.append(write)
        elif writes[key].state is State.DROP:
            edit.writes[edit.writes.index(writes[key])] = write
    edit.remarks += settings.remarks
    edit.has_other_draws = settings.has_other_draws


def _refuse_half_applied(edit: Edit, learned: list[Write]) -> None:
    """Refuses a number that would change in a variable, but not in the optimizer or model that has a copy."""
    learners = libraries.classes(Role.LEARNER)
    copies = {(write.saved, write.value) for write in learned
              if type(write.saved) is type(write.value) is float and write.is_within(*learners)}
    for write in edit.having(State.WRITE):
        if type(write.saved) is type(write.value) is float and (write.saved, write.value) in copies:
            write.decide(State.REFUSE, message("setting-needs-old-files"))


def restrict(edit: Edit, settings: Edit | None = None) -> None:
    """Drops what may be the loop's work. `settings` comes from a control that has run with the new files."""
    edit.writes[:] = [write for write in edit.writes if not _is_progress(write)]
    assigned, mutated = _written_names(edit)
    written = assigned | mutated
    mutable = _objects_named(edit, mutated)
    learned = []
    for write in edit.having(State.WRITE, State.CONFLICT, State.REFUSE):
        if is_weight(write.saved):
            continue
        if not _is_edited(write, written) or _is_inside(write, mutable):
            learned.append(write)
    changed = {id(write.saved) for write in learned if not kinds.is_plain(write.saved)} - {id(ABSENT)}
    learned += [write for write in edit.writes
                if id(write.saved) in changed and not write.is_within(*libraries.classes(*DATA_HOLDERS))]
    for write in learned:
        write.decide(State.DROP)
        if id(write.saved) in edit.starts and write.nodes[1].form is Form.DATA:
            edit.starts[id(write.saved)] = write.saved, write.nodes[1]  # it has started as in the new set-up
    for write in edit.having(State.WRITE):
        write.is_doubtful = True
    if settings:
        _add_settings(edit, settings)
    learned = list(set(learned).intersection(edit.writes))
    _refuse_half_applied(edit, learned)
    names = sorted({naming.root_of(write.place) for write in learned})
    if names:
        edit.remarks.append(Remark(abridged(names), message("setting-undecided")))


def keep_noise(edit: Edit) -> None:
    """Keeps the saved time stamps and random draws. Call it after the rules for samples and splits.

    A value with another size also depends on the edit, and stays as those rules have decided.
    """
    for write in edit.having(State.WRITE):
        difference = write.difference
        if difference is None or not difference.is_noise or difference.old is None or write.keeps_order:
            continue
        old, new = write.nodes
        if kinds.is_plain(write.saved) or old.shape == new.shape:
            write.decide(State.KEEP, message("setting-kept"))
