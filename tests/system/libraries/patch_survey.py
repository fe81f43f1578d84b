"""Runs in a kernel, with or without REITOS, and describes the callable at each place that can be patched."""

import functools
import gc
import json
import signal
import sys
import types

WRAPPERS = classmethod, staticmethod, types.MethodType


def unwrapped(value):
    if issubclass(type(value), WRAPPERS):
        return unwrapped(value.__func__)
    if type(value) is property:
        return unwrapped(value.fget)
    if type(value) is functools.partial:
        return unwrapped(value.func)
    return value


def source_of(value):
    """The module that defines the code, which functools.wraps() does not hide, and its name."""
    value = unwrapped(value)
    if type(value) is types.FunctionType:
        return f"{value.__globals__.get('__name__')}:{value.__code__.co_name}"
    if type(value) is types.BuiltinFunctionType:
        return f"{value.__module__}:{value.__name__}"
    kind = value if issubclass(type(value), type) else type(value)
    return f"{kind.__module__}:{kind.__name__}"


def attributes(holder):
    try:
        return dict(object.__getattribute__(holder, "__dict__"))
    except AttributeError:
        return {}


def members(path, holder, depth=2):
    """Containers of callbacks are followed. A list's items are known by their source, since lists shift."""
    for name, value in (holder if type(holder) is dict else attributes(holder)).items():
        place = f"{path}.{name}"
        if type(value) is list:
            yield from ((f"{place}[{source_of(item)}]", item) for item in value[:200])
        elif type(value) is dict and depth:
            yield from members(place, value, depth - 1)
        else:
            yield place, value


def places(shell):
    for name, module in list(sys.modules.items()):
        if name.partition(".")[0] in ("reitos", "__main__", "__mp_main__", __name__):
            continue
        for attribute, value in attributes(module).items():
            if attribute in ("meta_path", "path_hooks") or type(value) not in (dict, list):
                yield from members(name, {attribute: value}, depth=0)
            if issubclass(type(value), type) and vars(value).get("__module__") == name:
                yield from members(f"{name}.{attribute}", dict(vars(value)), depth=0)
    kernel = shell.kernel
    objects = {"shell": shell, "kernel": kernel, "app": kernel.parent, "events": shell.events,
               "magics": shell.magics_manager, "iopub_thread": kernel.iopub_thread, "session": kernel.session,
               "display_pub": shell.display_pub, "displayhook": shell.displayhook, "stdout": sys.stdout,
               "compile": dict(vars(type(shell.compile)))}
    for name, holder in objects.items():
        yield from members(name, holder)
    yield from members("process", {"trace": sys.gettrace(), "profile": sys.getprofile(), "gc": gc.callbacks})
    yield from ((f"signal.{number}", signal.getsignal(number)) for number in signal.valid_signals())


def is_declared(value):
    patching = sys.modules.get("reitos.patches.patching")
    return patching is not None and any(patching.origin_of(value) in each.origins for each in patching.declared)


def write(shell, path):
    """Writes {place: [source, is declared]}."""
    found = {}
    for place, value in places(shell):
        source = source_of(value)
        if source.startswith("reitos") or callable(unwrapped(value)):
            found[place] = source, is_declared(value)
    with open(path, "w") as file:
        json.dump(found, file)
