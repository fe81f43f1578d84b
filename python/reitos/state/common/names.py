"""Which names of a namespace are the user's."""

import functools
import re
import sys

from reitos import _state

# Bound anew by every shell. The numbered inputs are kept as IPython's state (shell_state.py).
KERNEL_NAMES = {"_ih", "_oh", "_dh", "_sh", "_i", "_ii", "_iii", "get_ipython", "__builtin__", "__builtins__",
                "__name__", "__package__", "__loader__", "__spec__", "__session__", "__warningregistry__"}
OF_MODULES = "__file__", "__doc__"  # the user's when they were set in a notebook

# The latter are torch.compile()'s.
OF_TOOLS = re.compile(r"_i\d+|__(compiled_fn|resume_at|builtins_dict_|gen_rand_values)_\w+")

hidden_at_start = None  # names, once begin() was called in an IPython
module_at_start = {}    # values of OF_MODULES then
script_sources = []


@functools.lru_cache(10_000)  # there is one for each cell, and more
def is_kernels(name):
    return name in KERNEL_NAMES or OF_TOOLS.fullmatch(name) is not None


def cell_sources(namespace):
    """Of the cells that have run, by execution count. A script counts as cell 1."""
    return namespace.get("_ih", script_sources)


def find_deleted(sources):
    """Returns the words that follow `del` in the sources, among which are the variables that they delete."""
    return set(re.findall(r"\w+", " ".join(re.findall(r"\bdel\b([^\n#;]*)", "\n".join(sources)))))


def begin():
    """%pylab hides what it imports, too, and that is the user's."""
    global hidden_at_start, module_at_start
    shell = "IPython" in sys.modules and sys.modules["IPython"].get_ipython()
    hidden_at_start = set(shell.user_ns_hidden) if shell else None
    namespace = shell.user_ns if shell else vars(sys.modules["__main__"])
    module_at_start = {n: namespace.get(n) for n in OF_MODULES} if shell or script_sources else {}


def is_input(name, value):
    """Is it one of IPython's numbered inputs, and no variable of that name?"""
    return type(value) is str or not name.startswith("_i") or not name[2:].isdigit()


def is_name(key):
    """Can code mention it?"""
    return isinstance(key, str) and str.isidentifier(key)


@functools.lru_cache(10_000)
def is_result(name):
    return re.fullmatch(r"_\d+", name) is not None


def keys(namespace):
    """(name, key, value) of what code has by globals() only, like globals()["a b"] or globals()[1]."""
    for key in [k for k in _state.odd_keys(namespace) if not is_name(k)]:
        plain = type(key) in (str, int, float, bool, bytes, type(None))
        yield f"key {key!r}" if plain else f"key {object.__repr__(key)}", key, namespace.get(key)


def user_names(namespace, shell=None):
    """A dict of them, in the namespace's order. A name that IPython hides is the user's once it is bound
    to something else; numbered results (_3) count, since other names may share what they hold."""
    found = _state.without_inputs(namespace)
    special = _state.special_keys(found)
    if any(type(key) is not str for key in special):  # it may be one of NumPy's strings
        found = {str.__str__(key): value for key, value in found.items() if is_name(key)}
        special = _state.special_keys(found)
    hidden = getattr(shell, "user_ns_hidden", {})
    for name in {*special, *KERNEL_NAMES, *(hidden if hidden_at_start is None else hidden_at_start)}:
        if name in found and not is_users(name, found[name], namespace, shell):
            del found[name]
    return found


def is_users(name, value, namespace, shell):
    if not is_name(name) or is_kernels(name) and is_input(name, value):
        return False
    if name in OF_MODULES and module_at_start.get(name, value) is value:
        return False
    hidden = getattr(shell, "user_ns_hidden", {})
    if (name in hidden and hidden[name] is value and not is_result(name)
            and (hidden_at_start is None or name in hidden_at_start)):
        return False
    if shell is not None and name in ("_", "__", "___"):
        results = namespace.get("_oh")
        is_shown = isinstance(results, dict) and _state.names_bound_to(results, [value])
        return not (is_shown or type(value) is str and not value)
    return True
