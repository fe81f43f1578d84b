"""A library that keeps state in all the usual places, for test_library_state.py."""

import array
import collections
import contextvars
import dataclasses
import os
import random
import threading
import uuid
import weakref

UNSET = object()
REGISTRY = {"builtin": len, "obsolete": abs}
HOOKS = [print]
ORDERED = collections.OrderedDict(a=1, b=2)
RECENT = collections.deque([0], maxlen=3)
TAGS = {"old", "kept"}
NESTED = {"section": {"values": [1]}, "rows": [{"n": 1}]}
BUFFERS = {"weights": bytearray(2)}
NOTES = weakref.WeakKeyDictionary()
MODE = contextvars.ContextVar("mode", default=UNSET)
RANDOM = random.Random(1)
local = threading.local()
level = 1
current = None
_result_cache = {}
_streams = {}
_plugins_loaded = 0
_formats_ready = False
FORMATS = []
_debug = False
_session = None
_cores = None
_client = None
_defaults = None


class Shared:
    _state = {}  # noqa: RUF012 - shared on purpose
    instances = 0

    def __init__(self):
        self.__dict__ = self._state
        Shared.instances += 1


@dataclasses.dataclass(slots=True)
class Options:
    precision: int = 2


class Model:
    def __init__(self, part=None):
        self.weights, self.part = [1, 2], part


class Refusing:
    def __init__(self, value):
        self.value = value

    def __getstate__(self):
        raise TypeError("do not pickle this")


@dataclasses.dataclass(frozen=True)
class Frozen:
    value: int

    def __setstate__(self, state):
        self.value = state["value"]


class Configured:
    """pickle saves it, and then cannot make it."""

    def __new__(cls, size):
        return super().__new__(cls)

    def __init__(self, size):
        self.size = size
        self.lock = threading.Lock()

    def __getstate__(self):
        return {"size": self.size}

    def __setstate__(self, state):
        self.size = state["size"]
        self.lock = threading.Lock()
        TAGS.add("loaded")


class Config(dict):
    """As yacs's CfgNode."""

    def __init__(self, **items):
        super().__init__(items)
        vars(self).update(__immutable__=False, __deprecated_keys__=set())


options = Options()
CONFIG = Config(train=Config(rate=1), __extra__=[])
STATISTICS = Model(bytearray(2))
TABLES = {"by number": {1: [0]}, "pair": ([0], bytearray(1)), "rows": [bytearray(1), 5]}
NATIVE = {"counts": array.array("i", [0])}


def set_level(value):
    global level
    level = value


def set_current(value):
    global current
    current = value


def start_run(run):
    local.run = run, os.getpid()


def active_run():
    run, pid = getattr(local, "run", (None, None))
    return run if pid == os.getpid() else None


def load_plugins():
    global _plugins_loaded
    if _plugins_loaded:
        return
    import sample_plugin  # noqa: F401
    _plugins_loaded = 1


def add_format(name):
    FORMATS.append(name)


def formats():
    global _formats_ready
    if not _formats_ready:
        add_format("png")
        _formats_ready = True
    return FORMATS


def debug():
    global _debug
    if not _debug:
        _debug = True


def is_debugging():
    return _debug


def session():
    global _session
    if _session is None:
        _session = uuid.uuid4().hex
    return _session


def cores():
    global _cores
    if _cores is None:
        _cores = os.cpu_count()
    return _cores


def client():
    global _client
    if _client is None:
        _client = (n for n in range(3) for _ in range(1))
    return _client


def defaults():
    global _defaults
    if _defaults is None:
        _defaults = {"size": 1}
    return _defaults


def stream(key):
    if key not in _streams:
        _streams[key] = (n for n in range(key) for _ in range(1))
    return _streams[key]


def square(n):
    return _result_cache.setdefault(n, n * n)


def handle():
    return (n for n in range(3) for _ in range(1))


class Driver:
    def __init__(self):
        self.is_open, self.functions = False, None

    def open(self):
        self.is_open = True
        vars(self)["functions"] = handle()


driver = Driver()
database = None
connected = False
polling = False
_connection = None
_default_session = None
_poller = None
_sessions = {}
loops = [None]


def _open_connection(name):
    global _connection
    _connection = Model([name, handle()])


def connect(name):
    global connected, database
    _open_connection(name)
    connected, database = True, name


def load(name):
    global _default_session
    if _default_session is not None:
        raise RuntimeError("already loaded")
    settings = {"name": name}
    _default_session = Model([settings, handle()])


def named_session(name, password):
    if name not in _sessions:
        _sessions[name] = Model([password, handle()])
    return _sessions[name]


def poll():
    global polling, _poller
    polling, _poller = True, threading.Thread(target=threading.Event().wait, daemon=True)
    loops[0] = _poller
    _poller.start()
