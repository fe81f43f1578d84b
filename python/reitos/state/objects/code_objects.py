"""Saves functions, generators and modules: by name if an import provides them, otherwise by value."""

from __future__ import annotations

import marshal
import sys
import types
from typing import TYPE_CHECKING, Any

from reitos.state.common import generated_code
from reitos.state.common.reflection import cell_content, class_name, find, python_class
from reitos.state.common.saved_as import AS_GLOBAL, AS_MODULE, AS_REDUCE, How, make
from reitos.state.common.stored_names import stored_function, to_stored
from reitos.state.common.user_code import own_modules
from reitos.state.frames import definitions
from reitos.state.objects import class_search, generators, parts
from reitos.state.objects.parts import Globals, class_content

if TYPE_CHECKING:
    from reitos.state.objects.save import Handlers


CODE_TAG = sys.implementation.cache_tag
GRAPHS = {"_function_cache", "_function_captures", "_created_variables", "_variable_creation_config",
          "_no_variable_creation_config", "_concrete_variable_creation_fn", "_lock", "_descriptor_cache",
          "_key_for_call_stats"}


def function(save: Handlers, f: Any) -> How:
    if f.__globals__ is not save.live and find(f.__module__, f.__qualname__) is f:
        return AS_GLOBAL, stored_function(f.__module__, f.__qualname__), f.__qualname__
    if f.__globals__ is not save.live and (place := class_search.locate_function(f)):
        return AS_GLOBAL, to_stored(place[0]), place[1]
    where, content = globals_of(save, f.__globals__)
    if type(where) is str and where != f.__globals__.get("__name__") and find(where, f.__qualname__) is f:
        return AS_GLOBAL, where, f.__qualname__
    closure = f.__closure__
    contents = None
    if closure:
        contents = []
        for name, cell in zip(f.__code__.co_freevars, closure):
            save.cells[id(cell)] = cell
            contents.append(class_content(cell) if name == "__classdict__" else cell_content(cell))
    lazy = getattr(f, "__annotate__", None)
    annotations = None if lazy else f.__annotations__ or None
    attributes = without_graphs(vars(f)) or None
    state = (f.__qualname__, f.__module__, f.__doc__, f.__defaults__, f.__kwdefaults__, annotations,
             attributes, contents, content, lazy, getattr(f, "__type_params__", ()))
    return make("function", (f.__code__, f.__name__, where, closure), state)


def generator(save: Handlers, g: Any) -> How:
    saved = generators.read(g)
    f, cells = saved["function"], saved["cells"]
    save.cells.update((id(cell), cell) for cell in cells.values())
    contents = [(cell, cell_content(cell)) for cell in cells.values()]
    args = f.__code__, globals_of(save, f.__globals__)[0], saved["text"], saved["point"], *cells.items()
    return make("suspended", args, (saved["variables"], saved["stack"], saved["point"], contents, f))


def globals_of(save: Handlers, g: dict[str, Any]) -> tuple[Any, ...]:
    """(where they are found, their content if it is saved too)"""
    if g is save.live:
        return None, None
    name = g.get("__name__")
    module = sys.modules.get(name) if isinstance(name, str) else None
    if module is not None and vars(module) is g and vars(module).get("__spec__") is not None:
        return name, None
    imported_as = getattr(g.get("__spec__"), "name", None)  # _collections_abc changes its __name__
    if type(imported_as) is str and getattr(sys.modules.get(imported_as), "__dict__", None) is g:
        return imported_as, None
    if id(g) not in save.globals:
        content = {k: v for k, v in g.items() if k != "__builtins__"}
        made = next((m for m in (module, *save.live.values())  # by types.ModuleType()
                     if type(m) is types.ModuleType and vars(m) is g), None)
        save.globals[id(g)] = g, Globals(g if made is None else made), content
    return tuple(save.globals[id(g)][1:])


def code(save: Handlers, c: Any) -> How:
    try:
        data = marshal.dumps(c, 2)  # without references, whose use depends on reference counts
    except ValueError:
        data = marshal.dumps(c)
    origin = generated_code.origin_of(c)
    if origin is not None and (text := definitions.excerpt_of(c, origin)):
        return make("code", (CODE_TAG, data, text, origin.is_from_library))
    return make("code", (CODE_TAG, data))


def cell(save: Handlers, c: Any) -> How:
    if id(c) in save.cells:
        return make("cell", ())
    return make("cell", (), cell_content(c))


def property_object(save: Handlers, v: Any) -> How:
    return make("property", (v.fget, v.fset, v.fdel, v.__doc__))


def wrapper(save: Handlers, v: Any) -> How:
    return make(type(v).__name__, (v.__func__,), vars(v) or None)


def method(save: Handlers, m: Any) -> How:
    return save.wrapping(m, (m.__func__, m.__self__), make("method", (m.__func__, m.__self__)))


def builtin(save: Handlers, f: Any) -> How:
    owner = f.__self__
    if owner is sys and f.__name__ == "exit":
        # In `sys.exit(main())`, it is on the stack when wandb.init() replaces it with a wrapper.
        return AS_GLOBAL, "sys", "exit"
    if owner is None or isinstance(owner, types.ModuleType):
        module = f.__module__ or (owner and owner.__name__)
        return named_in(save, f, module)
    return save.wrapping(f, owner, (AS_REDUCE, (getattr, (owner, f.__name__))))


def named_in(save: Handlers, f: Any, module: Any) -> How:
    name = f.__name__ if find(module, f.__name__) is f else f.__qualname__  # torch.sum is one of a class
    return (AS_GLOBAL, module, name) if find(module, name) is f else save.named(f, name)


def lru_cache(save: Handlers, f: Any) -> How:
    module, name = getattr(f, "__module__", None), getattr(f, "__qualname__", None)
    known = find(module, name) is f
    if known and module not in own_modules:
        return AS_GLOBAL, module, name
    calls = [] if id(f) in save.forgetful else parts.calls_of(f)
    if calls:
        save.calls[id(calls)] = calls, f
    if known:
        return make("own_lru_cache", (module, name), calls) if calls else (AS_GLOBAL, module, name)
    p = f.cache_parameters()
    # around a class, it has that one's attributes
    state = {n: v for n, v in vars(f).items() if type(v) is not types.GetSetDescriptorType}
    return make("lru_cache", (f.__wrapped__, p["maxsize"], p["typed"]), (state, calls) if calls else state)


def module(save: Handlers, m: Any) -> How:
    name = "__main__" if m is sys.modules["__main__"] else vars(m).get("__name__")  # a rank's is __mp_main__
    if m is sys.modules.get(name) and (name == "__main__" or vars(m).get("__spec__") is not None
                                       or name in sys.builtin_module_names):
        return AS_MODULE, name
    if is_module_wrapper(m, name):
        return AS_MODULE, name
    if parent := parent_of_native(m, name):
        return AS_GLOBAL, parent, name
    skip = ("__builtins__", "__loader__", "__spec__")
    state = {k: v for k, v in vars(m).items() if k not in skip}
    if type(m) is not types.ModuleType:
        return make("derived", (type(m), types.ModuleType, (str(name),)), (state, save.slots(m)))
    return make("module", (str(name),), state)


def parent_of_native(m: object, name: object) -> str | None:
    """The module that holds a submodule of an extension, like tokenizers.trainers, which no import finds."""
    for member in vars(m).values():
        if isinstance(member, type) and not python_class(member):
            parent = str(class_name(member)[0]).rpartition(".")[0]
            if find(parent, name) is m:
                return parent
    return None


def is_module_wrapper(m: object, name: object) -> bool:
    """An object that a library puts in sys.modules in place of its own module, like torch.backends.cudnn."""
    if type(name) is not str or type(sys.modules.get(name)) is not type(m):
        return False
    package = name.partition(".")[0]
    return (str(class_name(type(m))[0]).partition(".")[0] == package
            and getattr(sys.modules.get(package), "__spec__", None) is not None)


def without_graphs(attributes: dict[str, Any]) -> dict[str, Any]:
    """Of a function of TensorFlow, from which functools.wraps() gives them to others, too."""
    if "_function_cache" not in attributes:
        return attributes
    return {name: v for name, v in attributes.items() if name not in GRAPHS}
