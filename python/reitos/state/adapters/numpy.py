"""NumPy's options, and resize() in traced code. Arrays are in objects/numpy_objects.py."""

from __future__ import annotations

import ctypes
import gc
import sys
from typing import Any

from reitos.adapters import Adapter
from reitos.patches.patching import Patch
from reitos.state.common.plain_data import loaded, plain

adapter = Adapter("numpy", oldest="1.26", tested="2.4")

RESIZE = Patch("numpy.ndarray.resize, before Python 3.12", "Keeps it working while a loop is traced.", "numpy")


class BoundOnLookup:
    """Stands in for a native method, which the interpreter then gets already bound to its instance."""

    def __init__(self, method: Any) -> None:
        self.__wrapped__ = method

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self.__wrapped__.__get__(instance, owner)


@adapter.on_import("numpy")
def bind_resize_on_lookup(numpy: Any) -> None:
    """resize() refuses an array with a second reference, and a traced call of an unbound method makes one.

    See trace_call_function() in CPython's ceval.c.
    """
    if sys.version_info < (3, 12):
        [attributes] = gc.get_referents(vars(numpy.ndarray))
        RESIZE.replace(attributes, "resize", BoundOnLookup(attributes["resize"]))
        ctypes.pythonapi.PyType_Modified(ctypes.py_object(numpy.ndarray))


def capture_numpy_options() -> dict[str, Any] | None:
    numpy = loaded("numpy")
    if numpy is None:
        return None
    options = {k: v for k, v in numpy.get_printoptions().items() if plain(v)}
    return {"print": options, "errors": numpy.geterr()}


def restore_numpy_options(state: dict[str, Any]) -> None:
    import numpy
    known = numpy.get_printoptions()
    numpy.set_printoptions(**{k: v for k, v in state["print"].items() if k in known})
    numpy.seterr(**state["errors"])


def read_options() -> dict[str, Any]:
    import numpy
    return {**numpy.get_printoptions(), "errcall": numpy.geterrcall()}


def set_option(name: str, value: Any) -> None:
    import numpy
    if name == "errcall":
        numpy.seterrcall(value)
    else:
        numpy.set_printoptions(**{name: value})
