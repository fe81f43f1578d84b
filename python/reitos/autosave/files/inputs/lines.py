"""Words the changed inputs of a run as lines of its plan."""

from __future__ import annotations

import os

from reitos.autosave.files.inputs import arguments, file_states, recorder
from reitos.autosave.files.inputs.file_changes import FileChanges
from reitos.autosave.files.inputs.file_states import FileState
from reitos.autosave.files.inputs.record import Record, Variable
from reitos.autosave.files.inputs.sites import only_feeds_set_up
from reitos.autosave.files.rewind import shown
from reitos.autosave.planning.changes import Change, Kind, Verdict
from reitos.state.common.fingerprints import MISSING
from reitos.state.common.restored import abridged
from reitos.state.process import packages, secret_values
from reitos.wording.messages import message

LINES_MAX = 10  # for files, and for folders
WIDTH = 60  # characters of a value
CONTEXT = 20  # characters before and after the part in which two long values differ


def _short(text: str | None) -> str:
    if text is None:
        return "not set"
    if not text or not text.isprintable():
        text = repr(text)
    return text if len(text) <= WIDTH else f"{text[:WIDTH // 2]}...{text[-WIDTH // 2:]}"


def _short_pair(old: str | None, new: str | None) -> tuple[str, str]:
    """Returns short forms of two values that show their first difference."""
    if old is None or new is None or max(len(old), len(new)) <= WIDTH:
        return _short(old), _short(new)
    same_start = len(os.path.commonprefix([old, new]))
    same_end = len(os.path.commonprefix([old[same_start:][::-1], new[same_start:][::-1]]))
    start = max(same_start - CONTEXT, 0)
    cut = max(same_end - CONTEXT, 0)

    def excerpt(text: str) -> str:
        return _short("..." * bool(start) + text[start:len(text) - cut] + "..." * bool(cut))

    return excerpt(old), excerpt(new)


def of_arguments(old: list[str], new: list[str]) -> list[Change]:
    return [Change(Kind.ARGUMENT, each.name, Verdict.CONFIRM, *_short_pair(each.old, each.new))
            for each in arguments.differences(old, new)]


def of_variable(name: str, saved: Variable, value: str | None) -> Change:
    verdict = Verdict.CERTAIN if saved.only_paces_loop(name) else Verdict.CONFIRM
    return Change(Kind.ENVIRONMENT, f"${name}", verdict, *_short_pair(saved.value, value),
                  only_feeds_set_up=only_feeds_set_up(saved.sites))


def of_packages(saved: tuple[str, str] | None) -> list[Change]:
    return [Change(Kind.PACKAGE, name, Verdict.CERTAIN, old, new or "removed")
            for name, old, new in packages.find_changes(saved)]


def _lines_only_in(contents: bytes, other: bytes) -> str:
    known = set(other.splitlines())
    lines = [line.strip().decode(errors="replace") for line in contents.splitlines() if line not in known]
    return "; ".join(lines)


def _describe_edit(path: str, saved: FileState) -> tuple[str, str]:
    """Returns the old and new lines of a settings file. Other files, and those with secrets, get one word."""
    if saved.size == MISSING:
        return "", "new"
    if not os.path.isfile(path):
        return "", "deleted"
    if saved.contents is None or not file_states.SETTINGS_NAME.search(path):
        return "", "changed"
    contents = file_states.read_small(path)
    if contents is None:
        return "", "changed"
    _, has_secret = file_states.digest_contents(path, contents)
    if has_secret or secret_values.is_in_bytes(contents):
        return "", "changed"
    old = _lines_only_in(saved.contents, contents)
    new = _lines_only_in(contents, saved.contents)
    if old == new:  # lines were only moved or indented
        return "", "changed"
    return _short_pair(old, new)


def _describe_listing(removed: list[str], added: list[str]) -> str:
    parts = []
    if removed:
        parts.append(f"without {abridged(removed)}")
    if added:
        parts.append(f"with {abridged(added)}")
    return "; ".join(parts)


def of_files(found: FileChanges, saved: Record) -> list[Change]:
    changes = [Change(Kind.FILE, shown(path), Verdict.CONFIRM, *_describe_edit(path, saved.files[path]),
                      only_feeds_set_up=only_feeds_set_up(saved.files[path].sites))
               for path in found.changed[:LINES_MAX]]
    for path, names in list(found.folders.items())[:LINES_MAX]:
        changes.append(Change(Kind.FILE, shown(path) + os.sep, Verdict.CONFIRM, new=_describe_listing(*names),
                              only_feeds_set_up=only_feeds_set_up(saved.folders[path].sites)))
    if others := len(found.changed) + len(found.folders) - len(changes):
        changes.append(Change(Kind.FILE, f"{others:,} more", Verdict.CONFIRM, new="changed"))
    if found.unchecked:
        names_shown = abridged(list(map(shown, found.unchecked)))
        changes.append(Change(Kind.FILE, names_shown, Verdict.CONFIRM, note=message("inputs-not-compared")))
    if saved.is_incomplete:
        note = message("inputs-too-many", count=f"{recorder.ENTRIES_MAX:,}")
        changes.append(Change(Kind.FILE, "other files", Verdict.CONFIRM, note=note))
    return changes
