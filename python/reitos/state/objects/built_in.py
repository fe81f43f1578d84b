"""What REITOS's own adapters can register beyond the public API. It depends on the encoder, and may change.

A class is named as in reitos.adapters. Tables are filled on import, and read on the main thread.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from reitos import adapters
from reitos.adapters import Adapter, Function
from reitos.state.common.reflection import MRO, class_name


class Table:
    """Functions by the module and name of a class. Those of an adapter that is off are not found."""

    def __init__(self) -> None:
        self._entries: dict[tuple[str, str], tuple[Adapter, Any]] = {}

    def adding(self, adapter: Adapter, classes: tuple[str, ...]) -> Callable[[Function], Function]:
        def register(function: Function) -> Function:
            self._entries.update((name.rpartition(".")[::2], (adapter, function)) for name in classes)
            return function

        return register

    def get(self, name: tuple[str, str], default: Any = None) -> Any:
        entry = self._entries.get(name)
        if entry is None or not entry[0].is_active():
            return default
        return entry[1]


exact_reducers, completions, closed_tests, replacements = Table(), Table(), Table(), Table()
trainers = Table()
trainer_losses = Table()
service_methods = Table()
plain = Table()  # a class's name may be "*"
resources: set[tuple[str, str]] = set()
_savepoint_contexts: list[Callable[[], contextlib.AbstractContextManager[None]]] = []
_native_thread_tests: list[Callable[[], bool]] = []


class BuiltIn(Adapter):
    def handler(self, *classes: str) -> Callable[[Function], Function]:
        """Decorates a function of the save's Handlers and the object, which returns a saved_as.How."""
        return self._rule("handler", classes)

    def trimmed(self, *classes: str) -> Callable[[Function], Function]:
        """As attributes(), but a subclass with pickling methods of its own keeps them."""
        return self._rule("trimmed", classes)

    def exact_reducer(self, *classes: str) -> Callable[[Function], Function]:
        """As reducer(), but neither for subclasses nor where copyreg has a reducer."""
        return exact_reducers.adding(self, classes)

    def completion(self, *classes: str) -> Callable[[Function], Function]:
        """Decorates a function that is given the object and its reducer's result, and returns a better one."""
        return completions.adding(self, classes)

    def ignore_reducer(self, *classes: str) -> None:
        """Saves the instances by their attributes. `package.*` covers the classes that a package defines."""
        plain.adding(self, classes)(bool)

    def resource(self, kind: str, *classes: str) -> None:
        """The instances belong to the process and are not saved. `kind` is the reason that users read."""
        self._rule("refusal", classes)(lambda: kind)
        resources.update(name.rpartition(".")[::2] for name in classes)

    def services(self, cls: str, *methods: str) -> None:
        """Declares that a daemon thread which waits in one of these methods may start again from its top."""
        service_methods.adding(self, (cls,))(lambda: methods)

    def closed_test(self, *classes: str) -> Callable[[Function], Function]:
        """Decorates a function that tells whether an instance is closed, and so has no state left."""
        return closed_tests.adding(self, classes)

    def replacement(self, *classes: str) -> Callable[[Function], Function]:
        """Decorates a reducer that is tried once an instance has failed to be saved. It may return None."""
        return replacements.adding(self, classes)

    def progress(self, *classes: str) -> Callable[[Function], Function]:
        """Decorates a function of an instance and the variables of its running method.

        It returns the epoch and the step as the library shows them, or None if that method is not training.
        """
        return trainers.adding(self, classes)

    def losses(self, *classes: str) -> Callable[[Function], Function]:
        """Decorates a function as for progress(). It returns the latest metrics by name, and computes none."""
        return trainer_losses.adding(self, classes)

    def around_savepoints(self, context: Callable[[], contextlib.AbstractContextManager[None]]) -> None:
        """Each savepoint is taken in this context, which stops the library's threads from changing state."""
        _savepoint_contexts.append(context)

    def native_threads(self, test: Callable[[], bool]) -> None:
        """Registers a function that tells whether the library's native threads may call the program's code."""
        _native_thread_tests.append(test)


def has_native_threads() -> bool:
    """Returns whether threads that the module `threading` does not list may be running the program's code."""
    return any(test() for test in _native_thread_tests)


@contextlib.contextmanager
def libraries_held() -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for context in _savepoint_contexts:
            stack.enter_context(context())
        yield


def inherited(table: Table, cls: type) -> Any:
    """The table's entry for the class or its nearest base, or None."""
    for base in MRO(cls):
        adapters.rule_for(base)  # loads the adapter
        if entry := table.get(class_name(base)):
            return entry
    return None


def is_plain(cls: type) -> bool:
    package = str(class_name(cls)[0]).partition(".")[0]
    return inherited(plain, cls) is not None or plain.get((package, "*")) is not None
