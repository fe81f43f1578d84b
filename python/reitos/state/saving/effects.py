"""What a cell used, bound and did: its version's `reads`, `writes`, `rebound`, `effects` and `files`.

    watch.begin(info)    # before its code runs; info: IPython's, of pre_run_cell
    watch.end(result)    # after it
    watch.fields()       # once its reply has gone

Names are a help for %reitos recompute; what a cell has really changed is told by comparing versions.
"""

import builtins
import contextlib
import functools
import os
import tempfile
import types

from reitos import _state
from reitos.analysis.names import HISTORY_NAME, codes, may_read_namespace, own_accesses
from reitos.analysis.source import compiled
from reitos.state.common import audit_events
from reitos.state.common.names import KERNEL_NAMES
from reitos.state.common.reflection import DICT, MRO, class_name, find, is_a
from reitos.state.common.user_code import MAIN_MODULES
from reitos.state.process import setting_changes

SOURCE_MAX = 100_000  # characters of a cell whose names are looked for
LIST_MAX = 1000
TEXT_MAX = 500
ANYTHING = "*"        # in `reads`: the cell may have looked at any name
READ = audit_events.READ_NOTE


class Walk:
    """What running code may reach, found without running it."""

    def __init__(self, namespace):
        self.namespace, self.names, self.seen, self.any = namespace, set(), set(), False

    def code(self, code):
        for c in codes(code):
            if id(c) in self.seen:
                continue
            self.seen.add(id(c))
            self.any = self.any or may_read_namespace(c)
            for name in self.names_used(c):
                if name not in self.names and name in self.namespace:
                    self.names.add(name)
                    self.value(self.namespace[name])

    def names_used(self, code):
        """Returns the names that may be variables. It errs towards more, and includes attributes."""
        return code.co_names

    def value(self, v):
        """What using a value may run."""
        if id(v) in self.seen:
            return
        self.seen.add(id(v))
        if is_a(v, types.FunctionType):
            if find(v.__module__, v.__qualname__) is not v:
                self.function(v)
        elif is_a(v, types.MethodType):
            self.value(v.__func__)
            self.value(v.__self__)
        elif is_a(v, types.GeneratorType):
            if v.gi_frame is not None and v.gi_frame.f_globals is self.namespace:
                self.code(v.gi_code)
        elif is_a(v, functools.partial):
            self.value(v.func)
        elif is_a(v, (staticmethod, classmethod)):
            self.value(v.__func__)
        elif is_a(v, property):
            for f in (v.fget, v.fset, v.fdel):
                self.value(f)
        else:
            self.cls(v if is_a(v, type) else type(v))

    def function(self, f):
        self.code(f.__code__)
        for cell in f.__closure__ or ():
            try:
                self.value(cell.cell_contents)
            except ValueError:
                pass  # not bound yet
        wrapped = vars(f).get("__wrapped__")
        if wrapped is not None:
            self.value(wrapped)

    def cls(self, tp):
        """Methods of the notebook's classes."""
        for t in MRO(tp):
            if class_name(t)[0] in MAIN_MODULES and id(t) not in self.seen:
                self.seen.add(id(t))
                for v in list(DICT(t).values()):
                    if callable(v) or is_a(v, (staticmethod, classmethod, property)):
                        self.value(v)


def names_of(code, namespace):
    """(names that a cell may have read, names that its own code binds). Functions count with what they
    reach."""
    looked, bound = own_accesses(code, deleting_reads=False)
    walk = Walk(namespace)
    for c in code.co_consts:
        if isinstance(c, types.CodeType):
            walk.code(c)
    walk.any = walk.any or may_read_namespace(code)
    for name in looked:
        if name in namespace and name not in walk.names:
            walk.names.add(name)
            walk.value(namespace[name])
    found = walk.names | {n for n in looked if not hasattr(builtins, n)}
    return found | {ANYTHING} if walk.any else found, bound


def ours(name):
    return isinstance(name, str) and name not in KERNEL_NAMES and not HISTORY_NAME.fullmatch(name)


def listed(names):
    return sorted(n for n in names if ours(n))[:LIST_MAX]


def text(value):
    return os.fsdecode(value).encode("utf-8", "replace").decode()[:TEXT_MAX]


def program(argv):
    """What was started, without its arguments, which may hold secrets."""
    if isinstance(argv, tuple):
        argv = argv[2] if len(argv) > 2 and argv[1] in ("-c", b"-c") else argv[0] if argv else ""
        return text(argv).split()[:1]
    return text(argv).split()[:1]


def address(value):
    if isinstance(value, tuple) and len(value) > 1:
        return f"{value[0]}:{value[1]}"[:TEXT_MAX]
    return text(value)


def effects_of(notes, data=""):
    """{files, programs, network} of what the audit hook has noted; only those that there are. Paths that start
    with `data` are left out: savepoints write their undo logs there while the cell runs."""
    found = {"files": dict.fromkeys(audit_events.changed_paths(notes, data)), "programs": {}, "network": {}}
    for event, what in notes:
        if event == READ or event in audit_events.CHANGING:
            continue
        try:
            if event == "socket.connect":
                found["network"][address(what)] = None
            elif what is None:
                found["programs"]["a copy of this process"] = None
            else:
                found["programs"].update(dict.fromkeys(program(what)))
        except (TypeError, ValueError, OSError):
            continue
    return {kind: list(whats)[:LIST_MAX] for kind, whats in found.items() if whats}


class Watch:
    """Of the cells of one shell."""

    def __init__(self, host):
        self.host, self.info, self.before, self.notes, self.active = host, None, {}, {}, False
        self.files = None  # the kernel's FileRecorder (reitos.autosave.files.cell_record)
        self.data = ""  # the data folder with a final slash, once it is known
        tempfile.gettempdir()  # writes a file when it is asked first: ipykernel would do it in a cell

    def begin(self, info, ambient=None):
        """`ambient`: a capture that is known to be current."""
        if self.active and not info.store_history:
            return  # a cell that another one runs
        changed, gone = _state.rebound(self.host.namespace, self.before)
        self.before.update(zip(changed, map(_state.Identity, changed.values())))
        for name in gone:
            self.before.pop(name, None)
        self.info, self.notes = info, {}
        self.active, self.settings = True, setting_changes.capture(ambient)
        if self.files:
            self.files.begin(self.notes)
        _state.effects(self.notes)

    def restored(self, name, value):
        """It was made only now (late.py), which is no doing of the cell."""
        self.before[name] = _state.Identity(value)

    def end(self, result):
        """`result`: IPython's, None for a cell that was cancelled."""
        if result is None or result.info is self.info:
            self.active = False
            _state.effects(None)
            if self.files:
                self.files.end()

    def transformed(self, source):
        """The source of a cell as Python; of the last one IPython knows it."""
        known = getattr(self.info, "transformed_cell", None)
        if known is None or self.info.raw_cell != source:
            return self.host.to_python(source)
        return known

    def code(self):
        source = self.transformed(self.info.raw_cell)
        return compiled(source) if len(source) <= SOURCE_MAX else None

    def file_fields(self, code, names, is_plain):
        """The field `files`. Without it, as after an error, the cell counts as having written anything."""
        if self.files and not self.active:
            with contextlib.suppress(Exception):
                values = map(self.host.namespace.get, listed(names))
                return {"files": self.files.record([code, *values], is_plain)}
        return {}

    def fields(self, ambient=None, is_plain=False):
        """An error here costs the fields, and not the version. `ambient`: a capture that is at hand."""
        with contextlib.suppress(Exception):
            ns, before, code = self.host.namespace, self.before, self.code()
            reads, bound = names_of(code, ns) if code else ({ANYTHING}, ())
            changed, gone = _state.rebound(ns, before)
            writes = {*changed, *gone, *bound}
            done = effects_of(self.notes, self.data)
            optional = {"effects": done, "settings": setting_changes.changes_since(self.settings, ambient),
                        "cell_id": text(str(getattr(self.info, "cell_id", None) or ""))}
            optional = {name: value for name, value in optional.items() if value}
            optional.update(self.file_fields(code, reads | writes, is_plain))
            return {"reads": listed(reads), "writes": listed(writes), "rebound": listed(changed), **optional}
        return {}
