"""Options of jax, and the classes that it has been told to look into as trees.

Both lie in its C++ code, which does not tell what was changed: this is noted while cells do it.
"""

import contextlib
import functools
import importlib
import sys
from typing import Any

from reitos.patches.patching import Patch
from reitos.state.common.user_code import MAIN_MODULES

REGISTER = "register_pytree_node", "register_pytree_with_keys", "register_dataclass"

before = {}  # options when a cell had just imported jax
# Class of the notebook -> (name of the function that was told of it, arguments, named ones). Each new one makes
# another dict: as long as that is the same, it is not saved anew.
trees = {}
making = []  # not empty: a class is made again, still without attributes; add_tree() tells jax of it later

TREES = Patch("jax.tree_util.register_*", "Records the notebook's classes that are registered as pytrees.")


def ready(name):
    module = sys.modules.get(name)
    return module if module and not getattr(module.__spec__, "_initializing", False) else None


def noted(f):
    @functools.wraps(f)
    def register(*args, **named):
        global trees
        cls = args[0] if args else named["nodetype"]
        if making:
            return cls
        done = f(*args, **named)
        with TREES.recording():
            if cls.__module__ in MAIN_MODULES:
                trees = {**trees, cls: (f.__name__, args, named)}
        return done
    return register


def watch():
    """To be called between statements, since one may have imported jax."""
    jax = None if before else ready("jax")
    if jax:
        before.update(jax.config.values)
        tools = importlib.import_module("jax._src.tree_util")
        # They call each other, and the outermost is noted last. Old versions do not have all.
        for name in filter(vars(tools).get, REGISTER):
            f = noted(getattr(tools, name))
            TREES.replace(tools, name, f)
            TREES.replace(jax.tree_util, name, f)


@contextlib.contextmanager
def unknown():
    """Meanwhile jax is told of no class: flax does it as soon as one begins, and jax takes each only once."""
    watch()
    making.append(True)
    try:
        yield
    finally:
        making.pop()


def device(platform, number):
    return {d.id: d for d in importlib.import_module("jax").devices(platform)}[number]


def is_deleted_array(v: Any) -> bool:
    """A compiled function deletes the arrays that are donated to it, though variables still refer to them."""
    kind = getattr(ready("jax._src.array"), "ArrayImpl", None)
    return type(v) is kind and v.is_deleted()


def deleted_array(shape: tuple[int, ...], dtype: object) -> object:
    array = importlib.import_module("jax.numpy").empty(shape, dtype)
    array.delete()
    return array


def options():
    """Those that were changed; None without jax."""
    if not before:
        return None
    return {name: v for name, v in sys.modules["jax"].config.values.items() if before.get(name, v) != v}


def set_options(values):
    config = importlib.import_module("jax").config
    watch()
    for name in (options() or {}).keys() - values.keys():
        config.update(name, before[name])
    for name, v in values.items():
        config.update(name, v)


def add_tree(cls, call):
    """jax takes each class once, and never forgets one."""
    name, args, named = call
    tools = importlib.import_module("jax.tree_util")
    watch()
    if cls not in trees:
        getattr(tools, name)(*args, **named)
