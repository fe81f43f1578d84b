"""A mock of the daemon's store, which keeps one history in memory and serves one process at a time.

It speaks the state channel of docs/internals/formats.md, and answers as src/saving/history/stateask.c does. It
never prunes or coalesces, and has no timeline. A query that it does not know raises an error in the test.
"""

import json
import os
import socket
from dataclasses import dataclass

from reitos.state.daemon import channel, codes

from in_memory import images

KINDS = {images.VARIABLE: "name", images.AMBIENT: "ambient", images.MISSING: "missing"}
NEVER_S = 10 ** 6  # as the interval between savepoints, so that only cues take them


class NoVersion(Exception):
    """A query names a version that does not exist."""


@dataclass
class Version:
    number: int
    parent: int | None
    record: dict
    state: dict  # see images.py


def _rows(state, names):
    return [{"name": each.name.decode(), "type": each.type.decode(), "bytes": len(each.records),
             "kind": KINDS[each.kind], "reason": each.reason.decode()}
            for name, each in state.items() if name in names]


def _differing(old, new):
    return {name for name in old | new if old.get(name) != new.get(name)}


def _references(state):
    return {(name, other) for name, segment in state.items() for other in segment.imports}


def _with_referrers(names, references):
    while more := {name for name, other in references if other in names} - names:
        names = names | more
    return names


class Store:
    def __init__(self):
        self._versions = {}
        self._libraries = {}
        self._names = {"autosaves": {}, "tags": {}, "branches": {}}
        self._head = None
        self._base = {}  # the state of which the next image may be a delta

    def serve(self, connection):
        """Handles one packet. Returns False once the process has closed the connection."""
        try:
            data, files, _, _ = socket.recv_fds(connection, channel.PACKET_MAX, channel.FILES_MAX)
        except ConnectionResetError:
            return False
        if not data:
            return False
        contents = [os.pread(fd, os.fstat(fd).st_size, 0) for fd in files]
        channel.close_all(files)
        message = json.loads(data)
        if reply := getattr(self, f"_on_{message['op']}")(message, *contents):
            self._send(connection, *reply)
        return True

    def log(self, limit):
        """Returns what the daemon's route `versions` does."""
        return self._answer_log({"limit": limit})

    def _send(self, connection, message, result=None, state=None):
        files = [] if result is None else [channel.sealed_json(result)]
        if state is not None:
            files.append(channel.memory_file("image"))
            os.pwrite(files[-1], images.write(self._libraries, state), 0)
            channel.seal(files[-1])
        try:
            socket.send_fds(connection, [json.dumps(message).encode()], files)
        except BrokenPipeError:
            pass  # a process need not wait for its last answer
        finally:
            channel.close_all(files)

    def _state_of(self, number):
        return self._find(number).state if number else {}

    def _find(self, number):
        number = self._head if number == "head" else int(number)
        if number not in self._versions:
            raise NoVersion(f"no version {number}")
        return self._versions[number]

    # ---- packets; each handler returns the arguments of _send(), or None ----

    def _on_hello(self, message):
        self._base = self._state_of(self._head)
        welcome = {"op": "welcome", "lineage": "memory", "head": self._head, "seq": 0, "covered": True,
                   "autosave_interval": NEVER_S}
        if message["restore"] and self._head:
            return welcome, self._find("head").record, self._base
        return (welcome,)

    def _on_save(self, message, record, image):
        if image:
            libraries, self._base = images.read(image, self._base)
            self._libraries |= libraries
        number = len(self._versions) + 1
        self._versions[number] = Version(number, self._head, json.loads(record), self._base)
        for name, is_assigned in (message.get("autosaves") or {}).items():
            self._assign("autosaves", name, number if is_assigned and message["autosave"] else None)
        if not message.get("autosave"):
            self._head = number
        return ({"op": "saved", "seq": message["seq"], "version": number},)

    def _on_at(self, message):
        self._head = message["version"] or None
        self._base = self._state_of(self._head)

    def _on_covered(self, message):
        """Does nothing, because every welcome reports the state as covered."""

    def _on_ask(self, message):
        answer = {"op": "answer", "id": message["id"], "ok": True}
        try:
            result = getattr(self, f"_answer_{message['what']}")(message)
        except NoVersion as error:
            return (answer | {"ok": False, "reason": str(error), "code": codes.NO_VERSION},)
        if message["what"] == "checkout":
            return answer, result, self._state_of(result["version"])
        return answer, result

    # ---- queries ----

    def _describe(self, version, *fields):
        record = version.record
        cell = record["cell"]
        found = {key: record[key] for key in ("kind", "started", "seconds", "execution", "autosave", *fields)
                 if key in record}
        found |= {key: cell[key] for key in ("status", "execution_count", "error_code") if key in cell}
        if cell.get("error"):
            found["ename"] = cell["error"].partition(":")[0]
        if "autosave" in record and version.number not in self._names["autosaves"].values():
            found["superseded"] = True
        tags = [name for name, number in self._names["tags"].items() if number == version.number]
        return found | {"version": version.number, "parent": version.parent, "tags": tags, "branches": [],
                        "summary": cell["source"].strip().partition("\n")[0]}

    def _answer_log(self, query):
        versions = list(map(self._describe, reversed(self._versions.values())))
        return {"lineage": "memory", "head": self._head, "count": len(versions),
                "versions": versions[:query["limit"]], **self._names}

    def _answer_show(self, query):
        version = self._find(query.get("version", "head"))
        return self._describe(version, "cell", "notes", "cell_id") | {
            "names": _rows(version.state, version.state), "id": f"@{version.number}"}

    def _answer_diff(self, query):
        old, new = self._state_of(query["from"]), self._state_of(query["to"])
        return {"added": _rows(new, new.keys() - old.keys()), "removed": _rows(old, old.keys() - new.keys()),
                "changed": _rows(new, _differing(old, new) & old.keys())}

    def _answer_history(self, query):
        found = []
        version = self._find(query["version"])
        while version and len(found) < query["limit"]:
            old, new = self._state_of(version.parent), version.state
            changed = _with_referrers(_differing(old, new), _references(new)) - {None}
            found.append(self._describe(version, "cell", "reads", "writes", "effects", "notes", "restored",
                                        "rebound", "settings", "cell_id", "files", "earlier_seconds"))
            found[-1].update(changed=[name for name in new if name in changed],
                             removed=[name for name in old if name not in new],
                             missing=[name for name in new if new[name].kind == images.MISSING])
            version = self._versions.get(version.parent)
        return {"versions": found, "unread": None}

    def _answer_checkout(self, query):
        version = self._find(query["version"])
        here, there = self._state_of(query.get("here")), version.state
        references = _references(here) | _references(there)
        references |= {(other, name) for name, other in references}
        differing = _differing(here, there) | {name for name in there if there[name].kind != images.VARIABLE}
        reloaded = _with_referrers(differing, references)
        return self._describe(version) | {"same": [name for name in there if name not in reloaded]}

    def _assign(self, kind, name, number):
        self._names[kind].pop(name, None)
        if number:
            self._names[kind][name] = number
        return self._names

    def _answer_tag(self, query):
        return self._assign("tags", query["name"], query.get("version"))

    def _answer_autosave(self, query):
        return self._assign("autosaves", query["name"], query.get("version"))

    def _answer_notebook(self, query):
        return {"path": "a.ipynb"}

    def _answer_mirror(self, query):
        return {}
