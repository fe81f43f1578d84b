"""Whether code is about to use the GPU, found without running it.

A miss is caught at the first CUDA call, and a false alarm costs a job, so only clear signs count.
"""

from __future__ import annotations

import dis
import inspect
import re
import sys
import types

from reitos.autosave.call_stack import is_library
from reitos.demand.remote_gpu import DRIVER
from reitos.state.objects import displaced

CUDA_DEVICE = re.compile(r"cuda(:\d+)?")
TRAINING_METHODS = {"backward", "fit", "train", "evaluate", "predict", "generate"}
COMPREHENSIONS = "<listcomp>", "<dictcomp>", "<setcomp>"


def _is_cuda_device(value: object) -> bool:
    is_device = type(value) in (str, getattr(sys.modules.get("torch"), "device", str))
    return is_device and bool(CUDA_DEVICE.fullmatch(str(value)))


class Signs:
    """Of top-level code, and of the user's functions that it names."""

    def __init__(self, code: types.CodeType, namespace: dict[str, object]) -> None:
        self._namespace = namespace
        self._seen: set[types.CodeType] = set()
        self._values: list[object] = []
        self._attributes: set[str] = set()  # of anything but modules
        self._read(code, namespace)

    def allow_gpu(self) -> bool:
        """Whether a CUDA call is possible at all, so that other notebooks pay nothing for being movable."""
        names = (value for value in self._values if type(value) is str)
        return "torch" in sys.modules or any(name.startswith(("torch", DRIVER)) for name in names)

    def predict_gpu(self) -> bool:
        if not getattr(sys.modules.get("torch.version"), "cuda", None):
            return False
        if "cuda" in self._attributes or "to" in self._attributes and any(map(_is_cuda_device, self._values)):
            return True
        trains = not TRAINING_METHODS.isdisjoint(self._attributes)
        return trains and displaced.holds_displaced(self._values, self._namespace) is True

    def _read(self, code: types.CodeType, variables: dict[str, object]) -> None:
        if code in self._seen:
            return
        self._seen.add(code)
        in_function = code.co_flags & inspect.CO_NEWLOCALS
        value: object = None  # that the last instruction has loaded, if it is known
        for instruction in dis.get_instructions(code):
            operation, argument = instruction.opname, instruction.argval
            if operation in ("LOAD_NAME", "LOAD_GLOBAL", "LOAD_FAST") and argument == "torch":
                value = sys.modules.get("torch")  # the code may import it first
            elif operation in ("LOAD_NAME", "LOAD_GLOBAL"):
                value = variables.get(argument)
            elif operation in ("LOAD_ATTR", "LOAD_METHOD"):
                value = self._read_attribute(value, argument)
            elif operation in ("LOAD_CONST", "IMPORT_NAME"):
                value = argument
            elif operation != "EXTENDED_ARG":
                value = None
            if type(value) is types.CodeType and (in_function or value.co_name in COMPREHENSIONS):
                self._read(value, variables)
            elif type(value) is types.FunctionType:
                self._read_function(value)
            elif value is not None:
                self._values.append(value)

    def _read_attribute(self, owner: object, name: str) -> object:
        """Runs no descriptor."""
        found = inspect.getattr_static(owner, name, None)
        if not issubclass(type(owner), types.ModuleType) and type(found) is not bool:  # as in `if args.cuda`
            self._attributes.add(name)
        return found

    def _read_function(self, function: types.FunctionType) -> None:
        inner = vars(function).get("__wrapped__")
        if type(inner) is types.FunctionType:
            function = inner
        package = str(function.__module__).partition(".")[0]
        if not is_library(function.__code__) and package not in (*sys.stdlib_module_names, "reitos"):
            self._values += function.__defaults__ or ()
            self._read(function.__code__, function.__globals__)
