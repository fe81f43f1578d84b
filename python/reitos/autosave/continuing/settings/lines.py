"""Turns a drafted edit into the lines of a plan: one for each thing that the user would recognize.

Halving a batch size changes a variable, the loader, its sampler and a trainer's counters. The plan shows
`train_loader.batch_size`, and reads all of them back. Fields share a line if they have the same old and
new value, whatever their names are. Since that may be chance, the line lists the others that the user can name.
"""

from __future__ import annotations

import collections
import dataclasses
import functools
import re

from reitos.autosave.continuing.comparing import fields, kinds
from reitos.autosave.continuing.comparing.differences import DEFINITIONS
from reitos.autosave.continuing.comparing.outline import Form
from reitos.autosave.continuing.settings import libraries, naming
from reitos.autosave.continuing.settings.edit import Edit, State, Write
from reitos.autosave.continuing.settings.libraries import Role
from reitos.autosave.planning.changed_lines import HIDDEN, URL_SECRET
from reitos.autosave.planning.changes import Change, Kind, Verdict
from reitos.state.common.reflection import ABSENT
from reitos.state.common.restored import abridged
from reitos.state.objects.weights import is_weight
from reitos.state.process import credentials
from reitos.wording import losses
from reitos.wording.messages import message

LINES_MAX = 30
WIDTH = 80  # characters of a value
UNSET = "(not set)"
QUOTED = re.compile(r"""['"]([^'"]+)""")


def _shown(name: str, text: str) -> str:
    words = re.findall(r"[A-Za-z_]\w*", name.upper())[-2:]
    if any(credentials.is_withheld(word, part) for word in words for part in QUOTED.findall(text)):
        return HIDDEN
    if URL_SECRET.search(text):
        return HIDDEN
    if len(text) > WIDTH:
        return f"{text[:WIDTH // 2]}...{text[-WIDTH // 2:]}"
    return text or UNSET


def _rank(write: Write) -> tuple[bool, bool, int]:
    """Returns a key that sorts the best name for a change first."""
    chain = write.place.chain()
    is_obscure = naming.is_internal(write.place) or any(map(naming.is_private, chain[2:]))
    is_obscure |= chain[0].key[0] == fields.SOURCE
    is_used = write.is_within(*libraries.classes(Role.CONSUMER)) and write.nodes[1].form is Form.PLAIN
    is_used &= not naming.is_library_frame(chain[:2][-1].holder)
    is_used &= not write.is_within(*libraries.classes(Role.BUILDER))
    return is_obscure, not is_used, len(chain)


def _is_separate(write: Write, group: list[Write]) -> bool:
    """Returns whether a field may be another setting than those with the same old and new value."""
    first = group[0]
    if _rank(write)[0] or write.state is State.REFUSE:
        return False
    if write.nodes[1].form is not Form.PLAIN:
        is_sibling = write.place.holder is first.place.holder and write.saved is not first.saved
        return is_sibling and write.nodes[1].form is Form.OBJECT
    if write.difference is None or type(write.value) is range:
        return False
    if any(write.place.holder is each.place.holder for each in group[:LINES_MAX]):
        return True
    return all(libraries.has_role(each.place.holder, Role.CONSUMER) for each in (write, first))


def _topic(write: Write) -> tuple[object, ...]:
    old, new = write.nodes
    if old.form is Form.WEIGHT and old.value is None:
        return write.state, Form.WEIGHT, *write.notes
    if write.state is State.REFUSE:
        return write.state, *write.notes
    if is_weight(write.place.holder):  # whole layers are frozen or thawed at once
        return write.state, write.field_name, new.text
    if type(old.value) is range and type(new.value) is range:
        return State.WRITE, repr(old.value.stop), repr(new.value.stop)
    if new.form is Form.DATA:
        return write.state, old.digest, new.digest
    return State.WRITE if write.state is State.RULE else write.state, old.text, new.text


def _groups(writes: list[Write]) -> list[list[Write]]:
    """Returns the writes of each line, of which the first gives it its name."""
    groups: list[list[Write]] = []
    by_topic: dict[object, list[list[Write]]] = collections.defaultdict(list)
    for write in sorted(writes, key=lambda each: (each.difference is None, _rank(each))):
        alike = by_topic[_topic(write)]
        is_implied = write.difference is None or naming.is_internal(write.place)
        is_implied |= write.place.key[0] == fields.SOURCE and write.state is State.RULE and any(
            type(group[0].value) is int for group in groups)
        shown = next((group for group in groups if group[0].state in (State.WRITE, State.RULE)), None)
        if same := [group for group in alike[:LINES_MAX] if not _is_separate(write, group)]:
            near = [group for group in same if naming.root_of(group[0].place) == naming.root_of(write.place)]
            (near or same)[0].append(write)
        elif is_implied and shown and write.state in (State.WRITE, State.RULE):
            shown.append(write)
        else:
            groups.append([write])
            alike.append(groups[-1])
    return groups


def _is_read(write: Write, edit: Edit) -> bool:
    """Returns whether the rest of the program may read a variable."""
    frame = write.place.holder
    if frame.code is not None:
        return write.field_name in frame.live or write.field_name in frame.cells
    return write.field_name in edit.saved.needs or any(write.field_name in each.live
                                                       for each in edit.saved.frames)


def _is_certain(write: Write, edit: Edit) -> bool:
    """Returns whether it is code, a new variable, or a plain value that the loop reads itself."""
    if write.notes or write.is_doubtful or write.state is not State.WRITE or write.difference is None:
        return False
    if write.saved is ABSENT and kinds.is_a(write.value, *DEFINITIONS):
        return True
    if write.place.key[0] == fields.DEFAULT or write.nodes[0].text == write.nodes[1].text == "<lambda>":
        return True
    if write.place.key[0] != fields.VARIABLE or write.place.holder.is_library:
        return False
    return write.saved is ABSENT or (kinds.is_plain(write.value) and _is_read(write, edit))


def _is_in_effect(edit: Edit, group: list[Write]) -> bool:
    return edit.is_in_effect() and all(write.is_in_effect() for write in group if write.state is State.WRITE)


def _note_lack_of_effect(edit: Edit, writes: list[Write]) -> None:
    """Says so if the edit changes only variables that nothing reads any more, such as a seed."""
    written = [write for write in writes if write.state is not State.KEEP and write.saved is not ABSENT]
    if all(write.place.key[0] == fields.VARIABLE and not _is_read(write, edit) for write in written):
        for write in written:
            if not write.notes and not write.is_in_place:
                write.notes.append(message("setting-not-read"))


def _other_names(group: list[Write]) -> list[str]:
    """Returns the names of the further fields that get the same number or text as the first."""
    first = group[0]
    if first.nodes[1].form is not Form.PLAIN or first.state not in (State.WRITE, State.RULE):
        return []
    builders = libraries.classes(Role.BUILDER)
    names = [naming.name_of(write.place) for write in group
             if _topic(write) == _topic(first) and not _rank(write)[0] and not write.is_within(*builders)]
    return [name for name in dict.fromkeys(names) if name != naming.name_of(first.place)]


def _change(edit: Edit, group: list[Write]) -> Change:
    first = group[0]
    verdict = Verdict.CONFIRM
    if first.state is State.REFUSE:
        verdict = Verdict.REFUSED
    elif all(_is_certain(write, edit) for write in group):
        verdict = Verdict.CERTAIN
    name = naming.name_of(first.place)
    old, new = (_shown(name, node.text) for node in first.nodes)
    if any(_shown(naming.name_of(write.place), node.text) == HIDDEN for write in group for node in write.nodes):
        old = new = HIDDEN
    notes = list(dict.fromkeys(note for write in group for note in write.notes))
    if others := _other_names(group):
        notes.append(message("setting-also", names=abridged(others)))
    if old == new:
        old = ""
        new += ", changed"
    return Change(Kind.SETTING, name, verdict, old, new, losses.join(notes, " ") if notes else "",
                  edit.apply, functools.partial(_is_in_effect, edit, group), other_names=tuple(others))


def changes(edit: Edit) -> list[Change]:
    writes = edit.having(State.WRITE, State.RULE, State.KEEP, State.REFUSE)
    _note_lack_of_effect(edit, writes)
    groups = sorted(_groups(writes), key=lambda group: group[0].state is not State.REFUSE)
    found = [_change(edit, group) for group in groups[:LINES_MAX]]
    if rest := [write for group in groups[LINES_MAX:] for write in group]:
        names = abridged(sorted({naming.root_of(write.place) for write in rest}))
        found.append(dataclasses.replace(_change(edit, rest), name=names, old="",
                                         new=f"{len(rest):,} more fields"))
    for remark in dict.fromkeys(edit.remarks):
        verdict = Verdict.REFUSED if remark.is_refusal else Verdict.CONFIRM
        found.append(Change(Kind.SETTING, remark.name, verdict, note=remark.note, apply=edit.apply,
                            is_in_effect=edit.is_in_effect))
    return found
