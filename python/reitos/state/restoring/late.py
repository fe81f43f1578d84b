"""A large restored state is not made before the first cell, but name by name: what a cell may use just before
its code runs, and the rest when the kernel has nothing else to do. Nobody is to see the difference.

Code runs by exec() or eval(), a cell's own code, too, and Python tells of each (_state.gate). What the code
mentions, what the functions mention that it may reach, and what shares objects with those, is made then.
Who looks at names in another way gets them all: by dir(), globals() and the like (mentions.py), by looking at
the frames of the notebook's code, by the module __main__, and by IPython's shell.
"""

import builtins
import contextlib
import functools
import gc
import signal
import sys
import threading
import time
import types

from reitos import _state
from reitos.analysis.mentions import mentions
from reitos.state.common import gate_interrupt
from reitos.state.common.mark import import_module
from reitos.state.common.names import is_kernels
from reitos.state.common.restored import CARRIED, Report
from reitos.state.objects import load_notes, restored_threads
from reitos.state.process import ambient, modules, packages, repeated_imports
from reitos.state.restoring import reloaded, starting_values
from reitos.state.saving.changes import OUTPUT, reached

OBJECTS_MIN = 200_000  # of such a state; a smaller one is made at once
SLICE_S = 0.01         # a request or an interrupt waits no longer
IMPORTS = "<frozen importlib"
INSIDERS = "reitos", "IPython", "ipykernel"  # know how names are to be had


class Main(types.ModuleType):
    """What the module __main__ is meanwhile."""

    late = None

    def __getattribute__(self, name):
        if name == "__dict__" and Main.late is not None:
            Main.late.look()
        return types.ModuleType.__getattribute__(self, name)  # it may be one again by now

    def __getattr__(self, name):
        if Main.late is not None and name in Main.late.left:
            Main.late.all()
            return getattr(self, name)
        raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")


class Watched:
    """IPython's shell, as libraries ask for it by get_ipython(): they may look at any name in its user_ns."""

    late = None

    @classmethod
    def begin(cls, late):
        from IPython.core.interactiveshell import InteractiveShell  # a script's process has no IPython
        from traitlets.config import SingletonConfigurable

        def initialized(shell):
            if cls.late is not None and cls.late.asked_for_shell():
                cls.late.all()
            return SingletonConfigurable.initialized.__func__(shell)

        cls.late, InteractiveShell.initialized = late, classmethod(initialized)

    @classmethod
    def end(cls):
        if cls.late is not None:
            del sys.modules["IPython.core.interactiveshell"].InteractiveShell.initialized
            cls.late = None


class Late:
    """`left`: the names that are still to be made. `made(name, value, why)`, once it is set, is called with
    each that was, or with why it cannot be."""

    def __init__(self, held, shell, changes):
        self.shell, self.changes = shell, changes
        self.namespace, self.names = shell.user_ns, list(shell.user_ns)
        self.held = held  # of _state.late()
        self.segments, self.libraries = _state.contents(self.held)
        self.left = {}       # name -> (number of its segment, what stands for its value); small ones first
        self.report = Report()  # as state.load() gives it
        self.made = None
        self.collecting = gc.get_threshold()
        self.lock, self.makers = threading.Lock(), set()
        self.passive = False  # the cell that runs looks at no names

    # ---- start and end ----

    def begin(self, notes):
        """Makes what cannot wait, and restores the state of the process."""
        self.changes.forget()
        self.changes.late = self
        # The collector looks at what was just made, and not again and again at all that grows here.
        gc.set_threshold(self.collecting[0], 1, 1 << 30)
        first = set()
        for i, (name, _, _, code, why) in sorted(enumerate(self.segments), key=lambda s: s[1][2]):
            if name in CARRIED:
                continue
            if why is not None:
                self.report[name] = "missing", why
                continue
            self.left[name] = i, object()
            self.changes.expect(name, self.left[name][1], _state.imports(self.held, i, False),
                                functools.partial(_state.imports, self.held, i, True))
            if name is not None:
                self.report[name] = "exact", None
                if (code or not modules.is_variable(name) or hasattr(builtins, name) or name in self.names
                        or is_kernels(name)):
                    first.add(name)  # the others would raise NameError for whoever slips through
        with self.making():
            notes += self.restore(first)
            _state.gate(self.gate)
            main = sys.modules["__main__"]
            if type(main) is types.ModuleType:
                main.__class__, Main.late = Main, self
            Watched.begin(self)

    def restore(self, first):
        """The order of things is that of state.load()."""
        state = self.report.ambient = self.make(None)[0]
        said = starting_values.merge(state) + ambient.restore(state, parts=ambient.EARLY)
        for name in self.libraries:
            with contextlib.suppress(Exception):  # told with the names that need it
                import_module(name)
        first.update(f"_{n}" for n in state["shell"]["last"].values())
        self.bring(first & self.left.keys())
        while called := self.reached(set()):  # by IPython and the system, which do not tell of it
            self.bring(called)
        said += load_notes.take_notes() + ambient.restore(state, parts=ambient.OPTIONS)
        said += packages.changes_since(state.get("packages")) + reloaded.keep_new_values(state, self.namespace)
        said += self.report.note_unplaced(modules.place_all(list(self.report), self.namespace, self.shell))
        said += ambient.restore(state, self.shell)
        self.bring(set(filter(self.shell.find_magic, self.left)))  # else `rm[0] = 1` would run rm
        return said

    def finish(self):
        """All names are there: it is as if they had always been."""
        main = sys.modules["__main__"]
        if type(main) is Main:
            main.__class__, Main.late = types.ModuleType, None
        _state.order(self.namespace, [*self.names, *self.order()])
        results = self.namespace.get("_oh")
        if isinstance(results, dict):
            _state.order(results, sorted(n for n in results if isinstance(n, int)))
        self.close()

    def close(self):
        Watched.end()
        _state.gate(None)
        gc.set_threshold(*self.collecting)
        self.held = self.changes.late = None

    def order(self):
        """The variables, as they were in the namespace."""
        found = [(place, name) for name, place, *_ in self.segments if name and modules.is_variable(name)]
        return [name for _, name in sorted(found)]

    # ---- making values ----

    @contextlib.contextmanager
    def making(self):
        """One thread at a time. What it runs for that may itself look at names, which is no reason to make
        more."""
        me = threading.get_ident()
        with self.lock:
            try:
                self.makers.add(me)
                with repeated_imports.restoring(is_lazy=self.made is not None):
                    yield
                if not self.left and self.held:
                    self.finish()
            finally:
                self.makers.discard(me)
        restored_threads.start()

    def make(self, name, seconds=3600):
        """(value, why not, info); None when the time is up."""
        found = _state.bring(self.held, self.left[name][0], seconds)
        if found is None:
            return None
        value, why, info = found
        del self.left[name]
        self.changes.came(name, value, info if why is None else None)
        if name is None:
            return found
        if why is not None:
            self.report[name], self.report.failures[name] = ("missing", why), why
        elif self.made is None or name not in self.namespace:
            self.namespace[name] = value
            if OUTPUT.fullmatch(name):
                self.namespace["_oh"][int(name[1:])] = value
        if self.made is not None:
            self.made(name, value, why)
        return found

    def bring(self, names, interrupts=()):
        """`interrupts`: a list that is no longer empty once the user does not want to wait."""
        for name in self.sharing(names):
            while self.make(name, SLICE_S) is None:
                if interrupts:
                    raise KeyboardInterrupt

    def sharing(self, names):
        """With those that share objects with them, as they were written."""
        found, todo = set(names), list(names)
        while todo:
            more = {n for n in self.changes.related(todo.pop()) if n in self.left} - found
            found |= more
            todo += more
        return sorted(found, key=lambda n: self.left[n][0])

    def some(self):
        """A slice of it, in an idle kernel: small ones first."""
        until = time.monotonic() + SLICE_S
        with self.making():
            for small in list(self.left):
                for name in self.sharing([small] if small in self.left else []):
                    if self.make(name, until - time.monotonic()) is None:
                        return
        gc.collect()  # all is there, and Python would do it in the next cell

    def all(self, names=None):
        """Those of `names` (None: all) are there afterwards."""
        if threading.get_ident() not in self.makers:
            with self.making(), self.interruptible() as interrupts:
                self.bring(set(self.left) if names is None else names & self.left.keys(), interrupts)

    # ---- who may look at names ----

    def gate(self, code):
        """The code runs next; None: a frame is asked for."""
        if self.passive or threading.get_ident() in self.makers:
            return
        caller = self.caller()
        if caller == IMPORTS or (code is None and caller is None):
            return
        touched = None if code is None or "dir" in code.co_names else mentions([code])
        with self.making(), self.interruptible() as interrupts:
            while wanted := self.reached(touched):
                self.bring(wanted, interrupts)

    def look(self):
        """Somebody wants the namespace as __main__.__dict__. IPython does, for each piece of code."""
        if threading.get_ident() not in self.makers and self.frame().f_code.co_name != "user_global_ns":
            self.all()

    def asked_for_shell(self):
        """Whether a library has called get_ipython(), which asks whether there is a shell."""
        get = self.frame()
        by = get.f_back and get.f_back.f_globals.get("__name__") or ""
        return get.f_globals.get("__name__") == "IPython.core.getipython" and not by.startswith(INSIDERS)

    def frame(self):
        """Of whoever has called the method that calls the one that calls this."""
        me = threading.get_ident()
        self.makers.add(me)  # no request of the notebook's
        try:
            return sys._getframe(3)
        finally:  # also when an interrupt comes just now
            self.makers.discard(me)

    def caller(self):
        """Whether the notebook's code has called the gate, or a module that is being imported."""
        frame = self.frame()
        while frame is not None:
            if frame.f_globals is self.namespace:
                return self.namespace
            if frame.f_code.co_filename.startswith(IMPORTS):
                return IMPORTS
            frame = frame.f_back
        return None

    def reached(self, touched):
        """Names that are to be made for code that mentions these; None: it may look at any."""
        known = self.changes.names
        if touched is not None:
            touched = self.changes.closed(reached(touched, known), known)
        return set(self.left) if touched is None else touched & self.left.keys()

    @contextlib.contextmanager
    def interruptible(self):
        """A list that gets an item when an interrupt comes, which must not end what makes a value."""
        handler = signal.getsignal(signal.SIGINT)
        main = threading.current_thread() is threading.main_thread()
        raises = handler in (signal.default_int_handler, gate_interrupt.HANDLER)
        if not main or not raises:  # then it ends nothing
            yield ()
            return
        came = []
        signal.signal(signal.SIGINT, lambda number, frame: came.append(number))
        try:
            yield came
        finally:
            signal.signal(signal.SIGINT, handler)
        if came:
            raise KeyboardInterrupt

    def forked(self):
        """In a child, where no other thread goes on."""
        self.lock, self.makers = threading.Lock(), set()

    # ---- saving meanwhile ----

    def among(self, names):
        """`names` in the order in which all will be, with something in the place of each value that is not made
        yet. Code that mentions no names, like a star import, may have bound one of them anew."""
        both = {**{n: v for n, (_, v) in self.left.items()}, **names}
        return {n: both[n] for n in [*self.order(), *both] if n in both}
