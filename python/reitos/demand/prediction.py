"""Whether code is about to use the GPU, found without running it.

A miss is caught at the first CUDA call, and a false alarm costs a job, so only clear signs count.
"""

from __future__ import annotations

import inspect
import re
import sys
import types

from reitos.analysis.names import ATTRIBUTE_LOADS, GLOBAL_LOADS, instructions
from reitos.autosave.frames.call_stack import is_library
from reitos.demand.remote_gpu import DRIVER
from reitos.state.common import reach
from reitos.state.common.user_code import is_users_file
from reitos.state.pytorch import displaced

CUDA_DEVICE = re.compile(r"cuda(:\d+)?")
TRAINING_METHODS = {"fit", "train", "evaluate", "validate", "test", "predict", "generate"}
SEARCH_MAX, ITEMS_MAX = 20_000, 1000  # objects in all, and in one container
COMPREHENSIONS = "<listcomp>", "<dictcomp>", "<setcomp>"


def _is_cuda_device(value: object) -> bool:
    is_device = type(value) in (str, getattr(sys.modules.get("torch"), "device", str))
    return is_device and bool(CUDA_DEVICE.fullmatch(str(value)))


def _holds_cuda_device(roots: list[object], as_text: bool) -> bool:
    """as_text: a string such as "cuda" counts, although it may also be one of a library's choices."""
    held = reach.Traversal(lambda value: reach.data_in(value)[:ITEMS_MAX], SEARCH_MAX).visit(*roots)
    return any(_is_cuda_device(value) for value in held if as_text or type(value) is not str)


class Signs:
    """Of top-level code, and of the user's functions that it names."""

    def __init__(self, code: types.CodeType, namespace: dict[str, object]) -> None:
        self._namespace = namespace
        self._seen: set[types.CodeType] = set()
        self._values: list[object] = []
        self._attributes: set[str] = set()  # of anything but modules
        self._trainers: list[object] = []  # the owners of TRAINING_METHODS
        self._calls_cuda = self._function_places = False
        self._read(code, namespace)

    def allow_gpu(self) -> bool:
        """Whether a CUDA call is possible at all, so that other notebooks pay nothing for being movable."""
        names = (value for value in self._values if type(value) is str)
        return "torch" in sys.modules or any(name.startswith(("torch", DRIVER)) for name in names)

    def predict_gpu(self) -> bool:
        if not getattr(sys.modules.get("torch.version"), "cuda", None):
            return False
        if self._calls_cuda or "to" in self._attributes and any(map(_is_cuda_device, self._values)):
            return True
        if self._function_places and _holds_cuda_device(self._values, as_text=True):  # x.to(config.device)
            return True
        if "backward" in self._attributes and displaced.holds_displaced(self._values, self._namespace):
            return True
        return (_holds_cuda_device(self._trainers, as_text=False)
                or bool(displaced.holds_displaced(self._trainers, self._namespace)))

    def _read(self, code: types.CodeType, variables: dict[str, object]) -> None:
        if code in self._seen:
            return
        self._seen.add(code)
        in_function = code.co_flags & inspect.CO_NEWLOCALS
        words = {*code.co_names, *(text for text in code.co_consts if type(text) is str)}
        self._function_places |= bool(in_function) and {"to", "device"} <= words
        value: object = None  # that the last instruction has loaded, if it is known
        for operation, argument in instructions(code):
            if operation in GLOBAL_LOADS:
                value = variables.get(str(argument))
            elif operation in ATTRIBUTE_LOADS:
                self._calls_cuda |= (operation, argument) == ("LOAD_METHOD", "cuda")
                value = self._read_attribute(value, str(argument))
            elif operation in ("LOAD_CONST", "IMPORT_NAME"):
                value = argument
            else:
                value = None
            if type(value) is types.CodeType and (in_function or value.co_name in COMPREHENSIONS):
                self._read(value, variables)
            elif type(value) is types.FunctionType:
                self._read_function(value)
            elif value is not None:
                self._values.append(value)

    def _read_attribute(self, owner: object, name: str) -> object:
        """Runs no descriptor."""
        if not issubclass(type(owner), types.ModuleType):
            self._attributes.add(name)
            if name in TRAINING_METHODS:
                self._trainers.append(owner)
        return inspect.getattr_static(owner, name, None)

    def _read_function(self, function: types.FunctionType) -> None:
        inner = vars(function).get("__wrapped__")
        if type(inner) is types.FunctionType:
            function = inner
        if not is_library(function.__code__) and is_users_file(function.__code__.co_filename):
            self._values += function.__defaults__ or ()
            self._read(function.__code__, function.__globals__)
