"""A library whose pickling methods are lossy, have effects or are indispensable (test_reducers.py)."""

import os
import pickle
import random
import select
import socket
import tempfile
import types
import zlib

calls = []
registry = {}


class Recorder:
    def __init__(self):
        self.losses = [3, 2, 1]

    def __getstate__(self):
        calls.append("Recorder")
        return {}


class Connected:
    def __init__(self):
        self.history, self.socket, self.rows = [1, 2], socket.socket(), None

    def __getstate__(self):
        self.rows = ["fetched"]
        self.history.clear()
        return {"history": [], "socket": None}


class Draining:
    def __init__(self):
        self.items = iter([1, 2, 3])

    def __reduce__(self):
        return list, (list(self.items),)

    def __del__(self):
        """With a finalizer, the attributes may not be the whole state."""


class Compressor:
    def __init__(self, level):
        self.level, self.engine = level, zlib.compressobj(level)

    def __reduce__(self):
        return Compressor, (self.level,)


class Interned:
    def __new__(cls, name):
        if name not in registry:
            registry[name] = super().__new__(cls)
            registry[name].name = name
        return registry[name]

    def __reduce__(self):
        return Interned, (self.name,)


class LazyHash:
    def __init__(self, value):
        self.value, self.digest = value, None

    def __eq__(self, other):
        return self.value == other.value

    def __hash__(self):
        if self.digest is None:
            self.digest = hash((os.getpid(), self.value))
        return self.digest

    def __reduce__(self):
        return type(self), (self.value,)


class EagerHash(LazyHash):
    def __init__(self, value):
        self.value = value
        self.code = hash((os.getpid(), value))

    def __hash__(self):
        return self.code


class Descriptor:
    def __init__(self):
        self.fd = None

    def read(self):
        if self.fd is None:
            self.fd = os.open(__file__, os.O_RDONLY)
        return os.pread(self.fd, 12, 0)

    def __getstate__(self):
        return {"fd": None}


class Client:
    def __init__(self, secret):
        self.host, self.retries, self.password = "db", [1], secret
        self.session = types.SimpleNamespace(headers={"Authorization": f"Bearer {secret}"})

    def __getstate__(self):
        return {"host": self.host}


class Account:
    def __init__(self, secret):
        self.login, self.replicas = f"postgres://ada:{secret}@db", [{"api_key": secret}]

    def __getstate__(self):
        return {**vars(self), "login": "hidden", "replicas": []}


class Lexer:
    def __init__(self):
        self.token, self.rules = "pickled", [len]

    def __getstate__(self):
        return {"token": self.token}


class Sampler:
    def __init__(self):
        self.generator, self.seen = random.Random(1), {4}

    def __getstate__(self):
        return {"seen": set()}

    def __setstate__(self, state):
        vars(self).update(state, generator=random.Random(os.getpid()))


class Packed:
    """As skorch's NeuralNet."""

    def __init__(self, weights):
        self.weights = weights

    def __getstate__(self):
        with tempfile.SpooledTemporaryFile() as file:
            pickle.dump(self.weights, file)
            file.seek(0)
            return {"packed": file.read()}

    def __setstate__(self, state):
        with tempfile.SpooledTemporaryFile() as file:
            file.write(state["packed"])
            file.seek(0)
            self.weights = pickle.load(file)


class PackedByHelper(Packed):
    def pack(self):
        from pickle import dumps
        return dumps(self.weights)

    def __getstate__(self):
        return {"packed": self.pack()}


class PackedAndRegistered(Packed):
    def __setstate__(self, state):
        self.weights = pickle.loads(state["packed"])
        registry["packed"] = self


def make_dispatcher():
    class Dispatcher:
        def __reduce__(self):
            return make_dispatcher, ()

    dispatcher = Dispatcher()
    dispatcher.generator, dispatcher.names = random.Random(1), (name for name in "ab")
    dispatcher.poller = select.poll()
    return dispatcher
