"""How each type is saved. The encoder (reitos._state) asks once per type, and calls the handlers
that are chosen here for what is not plain data. Nothing of the notebook runs but reducers.

The handlers are in code_objects.py, classes.py, standard_objects.py, numpy_objects.py and reducers.py. Those
for other libraries are adapters (reitos.adapters)."""

import builtins
import copyreg
import functools
import re
import sys
import threading
import types
import weakref

from reitos import adapters, distributions
from reitos.patches import patching
from reitos.state.common.errors import Unsaveable, readable
from reitos.state.common.reflection import (
    DICT,
    HEAP,
    MRO,
    attribute,
    class_name,
    find,
    instances,
    lookup,
    python_class,
    slots_of,
    solid_base,
)
from reitos.state.common.saved_as import (
    AS_AFTER,
    AS_FIELDS,
    AS_GLOBAL,
    AS_REDUCE,
    BY_HANDLER,
    BY_PLAIN,
    BY_REDUCE,
    BY_REFUSAL,
    make,
)
from reitos.state.common.user_code import is_own_module
from reitos.state.objects import attributes as stored
from reitos.state.objects import (
    background_work,
    built_in,
    by_attributes,
    call_arguments,
    classes,
    findings,
    gaps,
    held_credentials,
    lossy_reducers,
    mypyc_objects,
    native_buffers,
    native_types,
    numpy_objects,
    open_files,
    parts,
    pickling_code,
    placeholders,
    reducers,
    service_threads,
    shared_memory,
    standard_objects,
    substitutes,
)
from reitos.state.objects.column_memory import ColumnMemory
from reitos.state.objects.polars_objects import PolarsObjects
from reitos.state.objects.standard_objects import EXACT, NAMED
from reitos.state.process import baseline
from reitos.state.pytorch import device_memory
from reitos.wording.stored_reasons import LIBRARY_PREFIX, PART_PREFIX, UNCOPYABLE, stored_reason

found_in = {}  # name of a global without a module, like a ufunc -> where the search of all modules ended

CONTAINERS = (int, float, complex, str, bytes, bytearray, tuple, list, dict, set, frozenset,
              *classes.FROZEN_DICTS)

REFUSED = {
    types.CoroutineType: "coroutine",
    types.AsyncGeneratorType: "asynchronous generator", types.FrameType: "frame of a running function",
}
# By module and name: what is not loaded need not be looked at.
REFUSED_NAMED = {
    ("socket", "socket"): "socket", ("_socket", "socket"): "socket",
    ("threading", "Thread"): "thread", ("subprocess", "Popen"): "process",
    ("multiprocessing.managers", "BaseProxy"): "proxy of a manager's object",
    ("multiprocessing.process", "BaseProcess"): "process", ("_asyncio", "Task"): "task",
    ("_asyncio", "Future"): "future", ("multiprocessing.connection", "_ConnectionBase"): "pipe",
    ("multiprocessing.queues", "Queue"): "queue of processes",
    ("multiprocessing.queues", "SimpleQueue"): "queue of processes",
    ("multiprocessing.pool", "IMapIterator"): "iterator of a pool",
    ("mmap", "mmap"): "memory map",
    ("selectors", "BaseSelector"): "selector",
    ("_ctypes", "Structure"): "ctypes object",
    ("_ctypes", "_Pointer"): "ctypes object", ("_ctypes", "CFuncPtr"): "ctypes function",
    ("unittest.mock", "Base"): "mock",
}
RESOURCES = {name for name, kind in REFUSED_NAMED.items() if not kind.startswith(("ctypes", "memory"))} | {
    ("_io", "_IOBase"), ("sqlite3", "Connection"), ("sqlite3", "Cursor"),
    ("asyncio.events", "AbstractEventLoop"),
    ("concurrent.futures._base", "Executor"), ("multiprocessing.pool", "Pool")}
SCOPED_ADDRESS = "ipaddress", "IPv6Address"  # saved by attributes, which its reducer does not cover
IN_MEMORY = {("_io", "StringIO"), ("_io", "BytesIO")}  # files by class only
# Of whose instances one is the process's, and has its state there: `from random import choice` is its method.
GENERATORS = {("random", "Random"), ("numpy.random.mtrand", "RandomState")}


def default_reduce(tp):
    """Would pickle store attributes and slots, and nothing else?"""
    return (lookup(tp, "__reduce_ex__") is object.__dict__["__reduce_ex__"]
            and lookup(tp, "__reduce__") is object.__dict__["__reduce__"]
            and lookup(tp, "__getstate__") is object.__dict__.get("__getstate__")
            and lookup(tp, "__setstate__") is None and lookup(tp, "__getnewargs__") is None
            and lookup(tp, "__getnewargs_ex__") is None and tp not in copyreg.dispatch_table)


def drops_observers(tp):
    """Would pickle store attributes, but for functions that are to be called when they change? Widgets do."""
    owner = next((t for t in MRO(tp) if "__getstate__" in DICT(t)), object)
    return (class_name(owner) == ("traitlets.traitlets", "HasTraits")
            and lookup(tp, "__reduce__") is object.__dict__["__reduce__"])


def singletons(tp):
    """Those of instances() that each process has, like dataclasses.MISSING; None: there are none."""
    return {i: where for i, where in instances(tp).items()
            if id(find(*where)) == i and not parts.is_set_later(*where)} or None


def unless_failed(failures, handler, v):
    if v in failures:
        raise Unsaveable(failures.reason)
    return handler(v)


class Handlers:
    def __init__(self, live):
        self.live = live
        self.share_columns = True  # the encoder's option omit_columns clears it
        self.cells = {}    # cells whose content is saved with a function: id -> cell
        self.matches = parts.Matches()
        self.memories = {}  # id of an owner -> its Memory; adapters add keys of their own
        self.annotated = set()  # ids of the classes whose own reducer is used unchecked; see left_out()
        self.globals = {}  # other functions' globals: id -> (globals, stand-in, content)
        self.calls = {}    # what functions with a cache remember: id -> (that, the function)
        self.importable = {}  # id -> function that may_call() has accepted
        self.forgetful = set()  # ids of such functions of which that cannot be saved
        self.shared = {}  # id of shared memory -> an array over it
        self.unverified = {}  # id of a class -> its name in native_types.py
        self.variable = None  # that is being written
        self.fallbacks = by_attributes.Fallbacks()
        self.credentials = held_credentials.Finder()
        self.examination = baseline.Examination()
        self.placeholders = placeholders.Planner(live, self.fallbacks)
        self.cuts = self.placeholders.cuts  # the encoder reads it
        self.refused = None, ""  # the id of the last error that substitute() was given, and the object's class
        self.deferred = None  # see wrapping(); id -> wrapper, once the variable has failed at a cycle

    @functools.cached_property
    def torch(self):
        from reitos.state.pytorch.tensors import Tensors  # only now is it known that there is torch
        return Tensors(self.copier)

    @functools.cached_property
    def threads(self):
        return background_work.Threads(self.live)

    @functools.cached_property
    def copier(self):
        return device_memory.Copier()

    @functools.cached_property
    def column_memory(self):
        handlers = weakref.proxy(self)  # a cycle would keep the saved data alive
        return ColumnMemory(lambda: handlers.variable)

    @functools.cached_property
    def polars(self):
        return PolarsObjects(self.column_memory, self.share_columns)

    # ---- what the encoder asks ----

    def begin_variable(self, name):
        """How one variable is written must not depend on the failures of others."""
        self.placeholders.begin(name == self.variable)
        findings.begin_variable(name)
        if name != self.variable:
            self.variable, self.deferred = name, None
            self.fallbacks.clear()
            native_types.forget(name)
        elif self.deferred:
            self.deferred = {}

    def retry(self, trail, lost):
        """Whether the variable can be written in another way. `trail` leads to where it has failed."""
        self.refused = None, ""
        if lost is not None:
            lost.pop(self.variable, None)
        if self.placeholders.must_repeat:
            return True
        if self.deferred is None and any(v is trail[-1] for v in trail[:-1]):
            self.deferred = {}
            return True
        for v in reversed(trail):
            if id(v) in self.calls:  # the function is written without the results that it has cached
                self.forgetful.add(id(self.calls[id(v)][1]))
                return True
        return self.fallbacks.add(trail)

    def wrapping(self, v, target, how):
        """`v` only refers to `target`. If that leads back to `v`, it must be written first."""
        if self.deferred is None or id(v) in self.deferred:
            return how
        self.deferred[id(v)] = v
        return AS_AFTER, target

    def strategy(self, tp):
        findings.report_kind(tp)
        strategy = self.usual_strategy(tp)
        failures = patching.failures_of(tp)
        if failures is None:
            return strategy
        if strategy[0] == BY_HANDLER:
            return BY_HANDLER, functools.partial(unless_failed, failures, strategy[1])
        return BY_REFUSAL, failures.reason

    def usual_strategy(self, tp):
        if tp is object:
            return BY_PLAIN, False, None, {id(parts.NAMED): (parts.__name__, "NAMED")}, parts.__name__
        if tp in REFUSED:
            return BY_REFUSAL, REFUSED[tp]
        if tp in EXACT:
            return BY_HANDLER, functools.partial(EXACT[tp], self)
        if reducer := open_files.reducer_for(tp):
            return BY_HANDLER, functools.partial(standard_objects.open_file, self, reducer)
        if tp in call_arguments.reducers and tp not in copyreg.dispatch_table:
            return BY_HANDLER, functools.partial(self.reduced, call_arguments.reducers[tp])
        mro = MRO(tp)
        if type in mro:
            return BY_HANDLER, functools.partial(classes.class_object, self)
        if types.ModuleType in mro:
            return BY_HANDLER, functools.partial(EXACT[types.ModuleType], self)
        for base in mro:
            if (rule := adapters.rule_for(base)) and (strategy := self.by_rule(tp, rule)):
                return strategy
            name = class_name(base)
            if name in REFUSED_NAMED:
                return BY_REFUSAL, REFUSED_NAMED[name]
            if name in IN_MEMORY:
                break
            if name in NAMED:
                return BY_HANDLER, functools.partial(NAMED[name], self)
        strategy = self.by_class(tp)
        if strategy[0] == BY_PLAIN and issubclass(tp, background_work.SHARED) and not strategy[3]:
            layout = by_attributes.Layout(tp, strategy[4] is not None)
            return BY_HANDLER, functools.partial(background_work.shared, self, layout)
        if tp is threading.Condition:
            return BY_HANDLER, functools.partial(service_threads.condition, by_attributes.Layout(tp, True))
        if strategy[0] == BY_REDUCE:
            self.annotated.add(id(tp))
        if kind := native_types.unverified_kind(tp):
            self.unverified[id(tp)] = kind
            if strategy[0] == BY_REDUCE:
                return BY_HANDLER, functools.partial(self.reduced, native_types.reduce)
        return strategy

    def library_object(self, v):
        """Asked for each object that an import creates. None: it is saved like any other."""
        where = baseline.reference(v, self.examination)
        if where is None and str(self.variable).startswith(LIBRARY_PREFIX):
            where = baseline.constant_reference(v)
        # A library's own frames reach registries that it has filled and only reads, as Hydra's do.
        if where is None and baseline.is_modified(v) and id(v) in map(id, list(self.live.values())):
            is_named = solid_base(type(v)) is object and id(v) in (singletons(type(v)) or ())
            if not is_named:  # plain() and with_reducer() save a singleton as a reference
                findings.report_inexact(v, f"becomes a separate copy of {'.'.join(baseline.path_of(v))}")
        return where and (AS_GLOBAL, *where)

    def substitute(self, v, error, owners, trail, name, path, lost):
        """What is saved for `v`, which has raised `error`: (the object that it counts as, how), or None.

        `owners`: the objects that it lies in; `trail` includes containers and `v`.
        `lost`: see enc.h; None if no resource may be left out.
        """
        if where := substitutes.imported_as(v):
            return v, (AS_GLOBAL, *where)
        if substitutes.is_closed(v):
            return v, (AS_REDUCE, substitutes.closed_handle(v, name))
        if substitutes.is_exhausted(v):
            return v, (AS_REDUCE, (substitutes.finished_generator, substitutes.generator_names(v)))
        if substitutes.is_finished_thread(v):
            args, attributes = (type(v), vars(v)["_name"]), substitutes.thread_attributes(v)
            return v, (AS_REDUCE, (substitutes.finished_thread, args, attributes or None))
        if id(v) not in self.cuts and (how := service_threads.reduce(v)):
            return v, how
        if (replace := built_in.inherited(built_in.replacements, type(v))) and (reduced := replace(v)):
            return v, (AS_REDUCE, reduced)
        if substitutes.is_finished_process(v):
            return v, self.trimmed(self.attributes, v)
        is_resource = self.is_resource(v)
        if not is_resource and not isinstance(error, Unsaveable) and substitutes.has_only_attributes(type(v)):
            return v, self.trimmed(self.attributes, v)
        findings.report_unsaveable(name, trail)
        if id(v) not in self.cuts:
            findings.report_refusal(name, trail)
        self.refused = id(error), class_name(type(v))[1]
        why = self.reason(path, error).removeprefix(f"{path}: ")
        path = f"{PART_PREFIX}{name}" if path == name else path
        if any(id(x) in self.calls for x in trail):  # retry() drops the cached results instead
            lost = None
        how = self.placeholders.replace(error, owners, trail, name, path, why, lost, is_resource)
        return how and (v if gaps.is_described_by(how) else object(), how)

    @staticmethod
    def is_resource(v):
        """Something that belongs to the process, and never data."""
        names = set(map(class_name, MRO(type(v))))
        return type(v) in substitutes.FRAMES or not names.isdisjoint({*RESOURCES, *built_in.resources})

    def by_rule(self, tp, rule):
        """The strategy that an adapter's rule for a base of `tp` gives; None if it does not apply."""
        if rule.kind == "handler" and class_name(tp) == ("torch", "Tensor"):
            from reitos.state.pytorch import simple_tensors
            return BY_HANDLER, functools.partial(rule.apply, self), simple_tensors.find_access(self.torch)
        if rule.kind == "handler":
            return BY_HANDLER, functools.partial(rule.apply, self)
        if rule.kind == "refusal":
            return BY_REFUSAL, rule.function()
        if rule.kind == "reducer":
            return BY_HANDLER, functools.partial(self.reduced, rule.apply)
        if rule.kind == "from_buffer":
            if adapters.rule_for(tp) is not rule or tp in copyreg.dispatch_table:
                return None
            return BY_HANDLER, lambda v: (AS_REDUCE, native_buffers.reduce(rule.apply, v))
        applies = self.by_class(tp)[0] == BY_PLAIN if rule.kind == "trimmed" else solid_base(tp) is object
        return (BY_HANDLER, functools.partial(self.trimmed, rule.apply)) if applies else None

    def reduced(self, reducer, v):
        reduced = reducer(v)
        return self.named(v, reduced) if isinstance(reduced, str) else (AS_REDUCE, reduced)

    def trimmed(self, attributes_of, v):
        return make("derived", (type(v), object, ()), (attributes_of(v), self.slots(v)))

    def by_class(self, tp):
        module, name = class_name(tp)
        solid, container = solid_base(tp), functools.partial(classes.container, self)
        if find(module, name) is tp:
            if (module, name) in GENERATORS:
                return BY_HANDLER, self.settings
            plain = (default_reduce(tp) or drops_observers(tp) or built_in.is_plain(tp)
                     or SCOPED_ADDRESS in map(class_name, MRO(tp)))
            reducer = built_in.exact_reducers.get((module, name), lossy_reducers.REDUCERS.get((module, name)))
            if reducer and tp not in copyreg.dispatch_table:
                return BY_HANDLER, lambda v: (AS_REDUCE, reducer(v))
            if solid is object and plain:
                return self.plain(tp, module)
            if solid in (dict, list, set) and python_class(tp) and default_reduce(tp):
                return BY_HANDLER, container  # its methods may need attributes that it has not got yet
            if tp in copyreg.dispatch_table and solid is object:
                return self.with_reducer(tp, True, True)
            if tp in copyreg.dispatch_table:
                return BY_HANDLER, functools.partial(self.reduced, copyreg.dispatch_table[tp])
            if python_class(tp) and numpy_objects.generic() in MRO(tp):
                return BY_HANDLER, lambda v: classes.derived(self, v, solid)
            if mypyc_objects.is_compiled(tp):
                return BY_HANDLER, functools.partial(self.reduced, mypyc_objects.reduce)
            has_attributes = python_class(tp) and (tp.__dictoffset__ or slots_of(tp))
            if has_attributes and not by_attributes.has_trusted_reducer(tp):
                return self.with_reducer(tp, True, by_attributes.needs_reducer(tp))
            if python_class(tp) and type(tp) is type and singletons(tp):
                return BY_HANDLER, self.settings
            if classes.is_pickled_as_named_tuple(tp):
                return BY_HANDLER, classes.importable_named_tuple
            return self.number(tp) or (BY_REDUCE, None)
        if python_class(tp) and singletons(tp):  # plotly removes classes of which it needs one object
            return BY_HANDLER, self.settings
        if tp.__flags__ & HEAP and solid is object:
            made = not is_own_module(module)  # by a function of a library
            reduces = lookup(tp, "__reduce__") is not object.__dict__["__reduce__"]
            pickling = pickling_code.methods(tp, by_attributes.METHODS)
            if not made and any(f.__module__ == module for f in pickling):
                layout, handles = by_attributes.Layout(tp, False), pickling_code.read(tp).handles
                return BY_HANDLER, functools.partial(reducers.attributes_without_handles, layout, handles)
            if not made or not reduces:
                return self.plain(tp, None)
            definer = next(t for t in MRO(tp) if "__reduce__" in DICT(t))
            if find(*class_name(definer)) is not definer or by_attributes.has_trusted_reducer(tp):
                return BY_REDUCE, None
            return self.with_reducer(tp, False, False)  # an inherited reducer would forget this class
        if solid is tuple and not tp.__dictoffset__ and not slots_of(tp):
            return classes.named_tuple_strategy(self)
        if solid in CONTAINERS:
            return BY_HANDLER, container
        if python_class(tp):
            return BY_HANDLER, lambda v: classes.derived(self, v, solid)
        return BY_REDUCE, None

    def with_reducer(self, tp, is_importable, needs_reducer):
        """The strategy for a library's class that has pickling methods."""
        known, handles = singletons(tp) or {}, pickling_code.read(tp).handles
        layout = None
        if not needs_reducer and substitutes.has_only_attributes(tp):
            layout = by_attributes.Layout(tp, is_importable)
            self.fallbacks.candidates.add(id(tp))
        return BY_HANDLER, functools.partial(reducers.attributes_or_reducer, self, known, layout, handles)

    @staticmethod
    def plain(tp, module):
        if pickling_code.cached_hashes(tp) and not singletons(tp):
            layout = by_attributes.Layout(tp, module is not None)
            return BY_HANDLER, lambda v: (AS_FIELDS, *layout.fields(v))
        return BY_PLAIN, tp.__dictoffset__ != 0, slots_of(tp), module and singletons(tp), module

    def base_of(self, v):
        """What an array that refers to `v` shows the memory of, if that is an array, too."""
        if any(class_name(t) == ("torch", "Tensor") for t in MRO(type(v))):
            return self.torch.memory_of(v)
        if shared_memory.is_shared(v):
            if id(v) not in self.shared:
                self.shared[id(v)] = shared_memory.as_array(v)
            return self.shared[id(v)]
        if native_buffers.is_declared(v):
            return native_buffers.as_array(v)
        return getattr(v, "base", None)

    def is_code(self, v):
        if isinstance(v, types.FunctionType):
            return v.__globals__ is self.live
        return bool(v.__flags__ & HEAP) and find(*class_name(v)) is not v

    parts = reducers.encoder_parts
    left_out = reducers.left_out
    number = staticmethod(numpy_objects.number)

    def named(self, v, name):
        """A reducer that gives a string names a global."""
        module = getattr(v, "__module__", None) or getattr(type(v), "__module__", None)
        if find(module, name) is v or attribute(module, name) is v:
            return AS_GLOBAL, module, name
        if name in found_in and find(*found_in[name]) is v:
            return AS_GLOBAL, *found_in[name]
        for known, _ in found_in.values():  # sympy.lambdify() brings hundreds of ufuncs from one module
            if find(known, name) is v and not is_own_module(known):
                return AS_GLOBAL, known, name
        package = str(module).partition(".")[0] + "."
        for module, m in list(sys.modules.items()):
            # Its own package may offer it only under another name: torch.linalg.norm is `linalg_norm`.
            members = vars(m) if isinstance(m, types.ModuleType) else {}
            for alias in list(members) if module.startswith(package) else [name]:
                if members.get(alias) is v and find(module, alias) is v:
                    found_in[name] = module, alias
                    return AS_GLOBAL, module, alias
        raise Unsaveable(stored_reason("unsaved-not-importable", name=name))

    def libraries(self, modules):
        """[(top-level module, version)] of what is saved by reference, sorted."""
        found = [("python", ".".join(map(str, sys.version_info[:3])))]
        for name in sorted({m.partition(".")[0] for m in modules}):
            version = vars(sys.modules.get(name, builtins)).get("__version__")
            if name not in sys.stdlib_module_names and name != "__main__":
                if not isinstance(version, str):
                    version = installed(name)
                found.append((name, version))
        return found

    def reason(self, path, error):
        if path.startswith(LIBRARY_PREFIX):  # positions in the entry's tuple mean nothing to the user
            path = re.sub(r"(\[\d+\])+$", "", path)
        if isinstance(error, Unsaveable):
            return f"{path}: {error}"
        text, refused = type(error).__name__, None
        if find(*class_name(type(error))) is type(error):  # its __str__ is not the notebook's
            said = str(error)
            refused = re.fullmatch(r"cannot pickle '(.+)' object", said)
            text = f"{refused[1]} {UNCOPYABLE}" if refused else f"{text}: {said}"
        if not refused and id(error) == self.refused[0]:
            text = f"{self.refused[1]} {UNCOPYABLE} ({text[:300]})"
        return readable(f"{path}: {text}".replace("\n", " ")).encode("utf-8", "replace").decode()[:500]

    @staticmethod
    def attributes(v):
        return stored.instance_dict(v) or None

    @staticmethod
    def slots(v):
        return stored.slot_values(v, slots_of(type(v))) or None

    def settings(self, v):
        where = (singletons(type(v)) or {}).get(id(v))
        reduced = None if where else v.__reduce_ex__(4)
        if isinstance(reduced, str):
            return self.named(v, reduced)
        return (AS_GLOBAL, *where) if where else (AS_REDUCE, reduced)


@functools.lru_cache
def installed(name):
    """Version of a distribution, which takes a look at the disk; "" when there is none of this name."""
    return distributions.find_version(name)
