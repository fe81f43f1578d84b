"""Decides which code is the user's, and connects the interpreter to the extension `_tracer`.

Runs at the start of every traced interpreter, so it imports nothing from REITOS and nothing slow.
"""

import atexit
import os
import site
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from types import CodeType
    from typing import Any

FOLDER = os.path.dirname(os.path.abspath(__file__))
PACKAGE = os.path.dirname(FOLDER)
LIBRARY = os.path.normpath(os.path.join(PACKAGE, "../../libreitos-trace.so"))
# Parts of other code, which only some versions of Python compile separately.
IMPLICIT = {"<listcomp>", "<setcomp>", "<dictcomp>", "__annotate__"}
# cloudpickle replaces the file name of a function that it sends by value with <dynamic-code>.
USER_PSEUDO_FILES = "<stdin>", "<ipython-input-", "<dynamic-code>"
CALLBACKS = {"PY_START": "on_enter", "PY_RESUME": "on_enter", "PY_THROW": "on_throw",
             "PY_RETURN": "on_return", "PY_YIELD": "on_return", "PY_UNWIND": "on_unwind"}
STAR_FLAGS = 0x04, 0x08  # inspect.CO_VARARGS and CO_VARKEYWORDS
TOOL_IDS = 4, 3, 2  # 0, 1 and 5 are reserved for debuggers, coverage and optimizers
TOOL_NAME = "reitos trace"

monitoring: "Any" = getattr(sys, "monitoring", None)
tracer: "Any" = None
recording = False


def load_tracer() -> "Any":
    free_threaded = "t" in sys.abiflags
    if not (3, 10) <= sys.version_info < (3, 16) or free_threaded or sys.implementation.name != "cpython":
        raise OSError("REITOS supports CPython 3.10 to 3.15, except free-threaded builds")
    path = os.path.join(FOLDER, "_tracer.abi3.so")
    loader = sys.modules["_frozen_importlib_external"].ExtensionFileLoader("_tracer", path)
    return loader.create_module(sys.modules["_frozen_importlib"].ModuleSpec("_tracer", loader, origin=path))


def list_parameters(code: "CodeType") -> "tuple[str | int, ...]":
    """Returns the names of the parameters, or before Python 3.12 their indexes among the frame's variables."""
    count = code.co_argcount + code.co_kwonlyargcount + sum(bool(code.co_flags & flag) for flag in STAR_FLAGS)
    names = code.co_varnames[:count]
    if monitoring:
        return names
    indexes = list(range(count))
    if sys.version_info < (3, 11):  # which moves an argument that inner functions use to a separate cell
        for cell, name in enumerate(code.co_cellvars):
            if name in names:
                indexes[names.index(name)] = code.co_nlocals + cell
    return tuple(indexes)


class UserCode:
    """Recognizes code outside the standard library, installed packages and REITOS."""

    def __init__(self, included: "Iterable[str]", name_cell: "Callable[[str], str | None] | None") -> None:
        self.included = tuple(os.path.join(path, "") for path in included if path)
        folders = os.path.dirname(os.__file__), PACKAGE, *site.getsitepackages()
        self.excluded = tuple(os.path.join(path, "") for path in (*folders, *map(os.path.realpath, folders)))
        self.name_cell = name_cell
        self.locations: dict[str, bytes | None] = {}

    def locate(self, filename: str) -> "bytes | None":
        if self.name_cell and (cell := self.name_cell(filename)):
            return cell.encode()
        if filename.startswith("<"):  # generated code, such as the methods of a dataclass
            return filename.encode() if filename.startswith(USER_PSEUDO_FILES) else None
        try:
            path = os.path.abspath(filename)
        except FileNotFoundError:  # the working directory was removed
            path = filename
        # The tracer runs without reitos.state, and its options change the answer, so user_code.py is no use.
        installed = path.startswith(self.excluded) or "/site-packages/" in path or "/dist-packages/" in path
        if installed and not (self.included and (os.path.realpath(path) + "/").startswith(self.included)):
            return None
        return path.encode(errors="backslashreplace")

    def describe(self, code: "CodeType") -> "tuple[bytes, bytes, int, tuple[str | int, ...]] | None":
        filename = code.co_filename
        if filename not in self.locations:
            self.locations[filename] = self.locate(filename)
        location = self.locations[filename]
        if location is None or code.co_name in IMPLICIT:
            return None
        name: str = getattr(code, "co_qualname", code.co_name)
        encoded = name.replace("<locals>.", "").encode(errors="backslashreplace")
        return encoded, location, code.co_firstlineno, list_parameters(code)


def record_forking_function() -> None:
    """A function that calls os.fork() continues in the child without being entered."""
    caller = sys._getframe().f_back
    if recording and caller:
        tracer.on_enter(caller.f_code)


def start_monitoring() -> None:
    tool = next((tool for tool in TOOL_IDS if monitoring.get_tool(tool) is None), None)
    if tool is None:
        raise OSError("other tools use every sys.monitoring identifier")
    monitoring.use_tool_id(tool, TOOL_NAME)
    for event, callback in CALLBACKS.items():
        monitoring.register_callback(tool, getattr(monitoring.events, event), getattr(tracer, callback))
    monitoring.set_events(tool, sum(getattr(monitoring.events, event) for event in CALLBACKS))
    monitoring.restart_events()  # an earlier trace may have disabled code that this one includes


def record_functions(included: "Iterable[str]", name_cell: "Callable[[str], str | None] | None" = None) -> None:
    """Raises OSError if this interpreter cannot be traced. `name_cell` maps a file name to a cell's label."""
    global tracer, recording
    if tracer is None:
        tracer = load_tracer()
        atexit.register(stop_recording_functions)  # runs before modules are torn down
        os.register_at_fork(after_in_child=record_forking_function)
    user_code = UserCode(included, name_cell)
    tracer.configure(os.fsencode(LIBRARY), user_code.describe, monitoring and monitoring.DISABLE)
    if monitoring:
        start_monitoring()
    else:
        tracer.hook_frames(True)
    recording = True


def stop_recording_functions() -> None:
    global recording
    if recording and not monitoring:
        tracer.hook_frames(False)
    for tool in TOOL_IDS if recording and monitoring else ():
        if monitoring.get_tool(tool) == TOOL_NAME:
            monitoring.set_events(tool, 0)
            monitoring.free_tool_id(tool)
    recording = False
