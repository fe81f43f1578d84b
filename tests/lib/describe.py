"""What a process holds, as text that is equal for equal states, to compare a restored kernel with one that was
never killed. Runs within the kernel and shares no code with what saves:

    run_path("describe.py")["describe"](globals(), skip=("gen",))

gives, by name, a digest and the first lines of what it stands for; then who shares memory with whom, what
belongs to the process, and the next random numbers. Objects are numbered as they are met, so that two
names for one list are told from two equal lists.
"""

import collections
import copyreg
import functools
import hashlib
import os
import re
import signal
import sys
import types
import weakref

ADDRESS = 0x550000000000  # libraries keep some as numbers
LINES = 300  # of each name that are shown
BY_VALUE = (bool, int, str, bytes, type(None), type(...), type(NotImplemented), range)
CONTAINERS = (dict, list, tuple, set, frozenset, collections.deque)
OWN_NAMES = re.compile(r"__\w+__|_i{1,3}|_i\d+|_|__|___|_[ods]h|In|Out|_ih|get_ipython|exit|quit|open|result"
                       "|_exit_code")
NOT_OF_A_CLASS = {"__dict__", "__weakref__", "_abc_impl", "__module__", "__slots__", "__doc__"}
# Of the process, or full of addresses.
OPAQUE = "IPython.", "ipykernel.", "zmq.", "asyncio.unix_events", "concurrent.futures.thread", "matplotlib"
RANDOM = re.compile("[0-9a-f]{32}")  # widgets are known by such
OF_THE_KERNEL = re.compile("REITOS_.*|JPY_.*|PWD|OLDPWD|COLUMNS|LINES")


def importable(v, module, name):
    """Is it what `from module import name` gives?"""
    found = sys.modules.get(module) if isinstance(module, str) and module != "__main__" else None
    if getattr(found, "__spec__", None) is None and module != "builtins":
        return False
    for part in str(name).split("."):
        found = getattr(found, part, None)
    return found is v


def inner_state(v):
    """Attributes and slots, without asking the object."""
    state = {}
    for t in type(v).__mro__:
        for name, slot in vars(t).items():
            if isinstance(slot, types.MemberDescriptorType) and not importable(t, t.__module__, t.__qualname__):
                try:
                    state[name] = slot.__get__(v)
                except AttributeError:
                    pass
    try:
        state.update(object.__getattribute__(v, "__dict__"))
    except AttributeError:
        pass
    return [x for pair in sorted(state.items(), key=lambda p: str(p[0])) for x in pair]


def memory_of(array):
    """(first byte, byte after the last)"""
    low = high = array.__array_interface__["data"][0]
    for n, stride in zip(array.shape, array.strides):
        low, high = low + min(0, (n - 1) * stride), high + max(0, (n - 1) * stride)
    return low, high + array.itemsize


class Walk:
    """`layout`: also how arrays lie in memory, which copies of them need not keep.
    `alike`: names of types whose instances all get the same description."""

    def __init__(self, layout=True, alike=()):
        self.alike = alike
        self.numbers, self.keep, self.memory, self.at, self.layout = {}, [], [], None, layout

    def name(self, name, value):
        """[digest, first lines] of all that a name reaches."""
        self.at = name, 0
        digest, lines, todo = hashlib.sha256(), [], [value]
        while todo:
            text, inside = self.node(todo.pop())
            digest.update(text.encode("utf-8", "surrogatepass") + b"\n")
            if len(lines) < LINES:
                lines.append(ascii(text)[1:120])
            todo += reversed(inside)
        return [digest.hexdigest()[:16], lines]

    def node(self, v):
        if self.alike and type(v).__name__ in self.alike:
            return " or ".join(self.alike), []
        if isinstance(v, float) and type(v) is float:
            return v.hex(), []
        if type(v) is int and ADDRESS < v < 1 << 47:
            return "address", []
        if type(v) is str and RANDOM.fullmatch(v):
            return "id", []
        if type(v) in BY_VALUE:
            return f"{type(v).__name__} {hex(v) if type(v) is int else v!r}", []
        if type(v) is types.CodeType:
            return self.code(v)
        if id(v) in self.numbers:
            return f"= {self.numbers[id(v)]}", []
        n = self.numbers[id(v)] = "{} {}".format(*self.at)
        self.at = self.at[0], self.at[1] + 1
        self.keep.append(v)
        facts, inside = self.facts(v, n)
        return f"{type(v).__module__}.{type(v).__qualname__} {facts}", inside

    def facts(self, v, n):
        """What is seen of it, and what it refers to, in order."""
        tp = type(v)  # isinstance() would ask the object
        if issubclass(tp, type):
            return self.cls(v)
        if issubclass(tp, types.ModuleType):
            return v.__name__, []
        for kind, describe in self.KINDS.items():
            if issubclass(tp, kind):
                return describe(self, v)
        numpy = sys.modules.get("numpy")
        if numpy is not None and issubclass(tp, numpy.ndarray):
            return self.array(v, n)
        if tp in (bytearray, memoryview) and numpy is not None and len(v):
            self.array(numpy.frombuffer(v, "u1"), n)
        if tp in (bytearray, memoryview):
            return bytes(v).hex(), []
        return self.instance(v)

    def cls(self, c):
        if importable(c, c.__module__, c.__qualname__):
            return f"{c.__module__}.{c.__qualname__}", []
        parts = sorted((k, v) for k, v in vars(c).items()
                       if k not in NOT_OF_A_CLASS and not isinstance(v, types.MemberDescriptorType))
        return c.__qualname__, [*c.__bases__, *(x for pair in parts for x in pair)]

    def function(self, f):
        if importable(f, f.__module__, f.__qualname__):
            return f"{f.__module__}.{f.__qualname__}", []
        return f.__qualname__, [f.__code__, f.__doc__, f.__defaults__, f.__kwdefaults__, *(f.__closure__ or ()),
                                vars(f)]

    def code(self, c):
        names = f"{c.co_name} {c.co_firstlineno} {c.co_names} {c.co_varnames}"
        # which functions share a set of constants is the compiler's choice
        constants = [str(sorted(map(repr, x))) if type(x) is frozenset else x for x in c.co_consts]
        return f"{names} {c.co_code.hex()}", constants

    def builtin(self, f):
        return f.__qualname__, [] if isinstance(f.__self__, types.ModuleType) else [f.__self__]

    def cell(self, c):
        try:
            return "", [c.cell_contents]
        except ValueError:
            return "empty", []

    def weak(self, r):
        return "gone" if r() is None else "", [] if r() is None else [r()]

    def exception(self, e):
        lines, t = [], e.__traceback__
        while t is not None:
            lines.append(f"{t.tb_frame.f_code.co_name}:{t.tb_lineno}")
            t = t.tb_next
        return " ".join(lines), [e.args, e.__cause__, e.__context__, *inner_state(e)]

    def cache(self, f):
        return "", [f.__wrapped__, f.cache_parameters()]

    def array(self, a, n):
        if a.size:
            self.memory.append((*memory_of(a), n))
        facts = f"{a.dtype.descr} {a.shape}" + f" {a.strides} {a.flags.writeable}" * self.layout
        if a.dtype.hasobject:
            return facts, a.ravel().tolist() + inner_state(a)
        return f"{facts} {hashlib.sha256(a.tobytes()).hexdigest()}", inner_state(a)

    def instance(self, v):
        tp = type(v)
        if str(tp.__module__).startswith(OPAQUE):  # before Python 3.11, some types have a descriptor there
            return "", []
        for base in CONTAINERS:
            if issubclass(tp, base):
                return self.container(v, base)
        ours = not importable(tp, tp.__module__, tp.__qualname__)
        for base in (int, float, complex, str, bytes):
            if ours and issubclass(tp, base):
                return base.__repr__(v), inner_state(v)
        if not ours:
            try:
                reduced = copyreg.dispatch_table.get(tp, lambda v: v.__reduce_ex__(4))(v)
                if isinstance(reduced, str):
                    return reduced, []
                return "reduced", [self.sorted_state(x) for x in reduced]
            except Exception as e:
                return f"has no description: {type(e).__name__}", []
        return "", inner_state(v)

    @staticmethod
    def sorted_state(x):
        """Of a reducer: iterators as lists, attributes by name."""
        if type(x) is dict and all(type(k) is str for k in x):
            return dict(sorted(x.items()))
        return list(x) if hasattr(x, "__next__") else x

    def container(self, v, base):
        if base is dict:
            inside = [x for k, y in dict.items(v)
                      if type(k) is not str or k != "__builtins__" for x in (k, y)]
        else:
            inside = list(base.__iter__(v))
        size = len(inside)
        if base in (set, frozenset) and not all(type(x) in BY_VALUE for x in inside):
            inside = []  # in the order of addresses
        return str(size), inside + (inner_state(v) if type(v) is not base else [])

    KINDS = {
        types.FunctionType: function, types.BuiltinFunctionType: builtin,
        types.CellType: cell, weakref.ref: weak, BaseException: exception,
        type(functools.lru_cache(len)): cache,
        types.MethodType: lambda self, m: ("", [m.__func__, m.__self__]),
        property: lambda self, p: ("", [p.fget, p.fset, p.fdel]),
        (staticmethod, classmethod): lambda self, m: ("", [m.__func__]),
        types.MappingProxyType: lambda self, m: ("", [dict(sorted(m.items()) if "__module__" in m else m)]),
    }

    def shared(self):
        """Arrays by the block of memory that they lie in, each with its place in that."""
        blocks, end = [], 0
        for low, high, n in sorted(self.memory):
            if low >= end:
                blocks.append([])
                begin = low
            end = max(end, high)
            blocks[-1].append((n, low - begin, high - low))
        return sorted(sorted(b) for b in blocks if len(b) > 1)


def process():
    """What belongs to the process and not to a name."""
    import locale
    import logging
    import resource
    import warnings
    mask = os.umask(0)
    os.umask(mask)
    loggers = logging.root.manager.loggerDict
    found = {
        "folder": os.path.basename(os.getcwd()), "umask": mask, "locale": locale.setlocale(locale.LC_ALL),
        "environment": sorted(f"{k}={v}" for k, v in os.environ.items() if not OF_THE_KERNEL.fullmatch(k)),
        "path": [re.sub(r".*/(plain|killed)/", "", p) for p in sys.path],
        "recursion": sys.getrecursionlimit(), "logging": [logging.root.level, logging.root.manager.disable],
        "loggers": sorted((n, v.level) for n, v in loggers.items() if getattr(v, "level", 0)),
        "warnings": [str(f) for f in warnings.filters],
        "signals": [str(signal.getsignal(s)).partition(" at 0x")[0] for s in (signal.SIGTERM, signal.SIGUSR1)],
        "files": resource.getrlimit(resource.RLIMIT_NOFILE)[0],
    }
    if "decimal" in sys.modules:
        found["decimal"] = repr(sys.modules["decimal"].getcontext())
    if "numpy" in sys.modules:
        found["numpy"] = repr((sys.modules["numpy"].get_printoptions(), sys.modules["numpy"].geterr()))
    if "matplotlib" in sys.modules:
        found["matplotlib"] = sorted(map(str, dict.items(sys.modules["matplotlib"].rcParams)))
    return found


def draws():
    """The next random numbers; whoever is compared draws the same."""
    import random
    found = [random.random() for _ in range(3)]
    if "numpy" in sys.modules:
        found += sys.modules["numpy"].random.rand(3).tolist()
    return found


def describe(namespace, skip=(), layout=True, alike=()):
    walk = Walk(layout, alike)
    found = [(str(n), v) for n, v in list(namespace.items())]
    names = {n: walk.name(n, v) for n, v in found if n not in skip and not OWN_NAMES.fullmatch(n)}
    return {"names": names, "memory": walk.shared(), "process": process(), "random": draws()}
