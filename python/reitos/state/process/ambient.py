"""What belongs to the process and not to a name: generators of random numbers, folder, environment,
sys.path, options of libraries, IPython's history.

Everything that is captured is plain data, so that one odd setting cannot make the rest unsaveable;
settings that are not (a function as a print option) are left out. Of environment and sys.path only
what differs from this process's start is kept: the rest belongs to the machine. The start is when
begin() was called, or this module imported.
"""

import contextlib
import functools
import importlib
import itertools
import re
import sys

from reitos import adapters
from reitos.random_generators import GENERATORS
from reitos.state.common import descriptor_origins, lazy_imports, names
from reitos.state.common.errors import capture_errors, capture_setting
from reitos.state.common.mark import import_module
from reitos.state.common.plain_data import loaded, plain
from reitos.state.process import (
    environment,
    input_history,
    interpreter,
    jax_parts,
    library_modules,
    modules,
    native_settings,
    repeated_imports,
    secret_values,
    settings,
    shell_state,
    traits,
)
from reitos.wording import losses
from reitos.wording.messages import message

_start = {}
_modules = {}
excluded = set()  # names that are not saved, at the user's wish
running = list    # gives what the notebook has left running, as texts
kept = False      # the process stays when it is idle, at the user's wish


def begin():
    descriptor_origins.begin()
    names.begin()
    modules.begin()
    traits.begin()
    environment.begin()
    interpreter.begin()
    _start.update(module=next(reversed(sys.modules)))


# ---- one part of the state each: capture_x() gives data or None, restore_x(data) sets it ----


def capture_elsewhere():
    return modules.elsewhere() or None


def restore_elsewhere(files):
    modules.find_elsewhere(files)


def capture_modules():
    """Modules within packages: `import a.b` makes a.b an attribute of a. Listed anew when some were loaded, in
    one text, since hundreds of strings take long to look at after each cell.

    Only those imported since the start: a new process has the others, and to look at them all would copy
    the memory in which they lie."""
    mark = len(sys.modules), next(reversed(sys.modules))
    if _modules.get("mark") != mark:
        later = list(itertools.takewhile(_start["module"].__ne__, reversed(sys.modules)))
        _modules.update(mark=mark, names=" ".join(n for n in reversed(later) if "." in n and loaded(n)))
    return _modules["names"]


def listed(modules):
    """Names, in one text or, from older images, in a list."""
    return modules.split() if isinstance(modules, str) else modules


def mentioned(modules, shell):
    """Those that cells can reach as attributes. Libraries load the others again when they need them, and not
    each order of doing so works."""
    modules = listed(modules)
    if shell is None:
        return modules
    words = set(re.findall(r"\w+", "\n".join(input_history.read(shell))))
    return [name for name in modules if words.issuperset(name.split(".")[1:])]


def restore_modules(names):
    for name in names:
        if name not in sys.modules and name.rpartition(".")[0] in sys.modules:
            with contextlib.suppress(Exception):
                import_module(name)


def capture_running():
    return sorted(running()) or None


def restore_running(then):
    ended = ", ".join(dict.fromkeys(f for f in then if f not in running()))
    if ended:
        return message("background-work-ended", work=ended)


def capture_own_modules():
    # The next import of a module that the program has dropped is no repetition.
    present = {name: known for name, known in modules.sums().items() if name in sys.modules}
    return {**repeated_imports.awaited_sums(), **present} or None


def capture_import_folders():
    return repeated_imports.capture_folders(capture_own_modules() or ())


def restore_import_folders(folders):
    repeated_imports.restore_folders(folders)


def capture_import_place():
    return repeated_imports.capture_place() if capture_own_modules() else None


def restore_import_place(place):
    repeated_imports.restore_place(place)


def restore_own_modules(sums):
    changed = ", ".join(sorted(modules.others(sums)))
    if changed:
        return message("modules-changed", modules=changed)


def capture_ipython():
    return traits.capture(plain)


def restore_ipython(state):
    traits.restore(state)


def object_options():
    """((library, name), value) of options that are no plain data, like functions that format numbers."""
    for library in filter(loaded, ("numpy", "pandas", "matplotlib")):
        options = capture_setting(f"{library} object options", adapters.built_in(library).read_options)
        yield from (((library, name), v) for name, v in (options or {}).items() if not plain(v))


def set_option(library, name, value):
    importlib.import_module(library)
    adapters.built_in(library).set_option(name, value)


def capture_in_adapter(part):
    library = IN_ADAPTERS[part]
    return getattr(adapters.built_in(library), "capture_" + part)() if loaded(library) else None


def restore_in_adapter(part, value):
    importlib.import_module(IN_ADAPTERS[part])
    return getattr(adapters.built_in(IN_ADAPTERS[part]), "restore_" + part)(value)


def capture_settings():
    """Functions that have set something in a library which is not kept, and numbers of the cells."""
    return {**settings.start.gone, **settings.start.unkept} or None


def restore_settings(unkept):
    lost = {name: cell for name, cell in unkept.items() if name not in settings.start.unkept}
    calls = [message("library-call", name=name, count=cell) for name, cell in settings.said(lost)]
    gone = losses.join(calls, ", ")
    settings.start.gone.update(unkept)
    if gone:
        return message("library-state-doubtful", calls=gone)


def capture_failures():
    return dict(capture_errors) or None


def restore_failures(errors):
    listing = ", ".join(f"{name.replace('_', ' ')} ({why})" for name, why in errors.items())
    return message("settings-unsaved", settings=listing)


def capture_excluded():
    return sorted(excluded) or None


def restore_excluded(names):
    excluded.clear()
    excluded.update(names)


def capture_included():
    return sorted(secret_values.included) or None


def restore_included(names):
    secret_values.included.clear()
    secret_values.included.update(names)


def capture_kept():
    return kept or None


def restore_kept(state):
    global kept
    kept = state


EARLY = ("path", "elsewhere", "library_modules", "folder", "import_folders", "import_place", "environment",
         "backend")
OPTIONS = ("ipython", "figures", "numpy_options", "pandas_options", "matplotlib", "sklearn", "torch_options",
           "jax", "native_settings")
RELEASED = "keras", "keras_precision"  # in older images; library state has them now
STREAMS = {generator.image_key: generator for generator in GENERATORS.values()}
PARTS = ("failures",  # captured last
         "modules", "lazy_submodules", "own_modules", "running", "warnings", "logging", "decimal",
         "interpreter", "process", *STREAMS, "cuda_random", "cuda_seeds", "xpu_random", "cudnn_dropout",
         "nested_loops", "settings", "excluded", "included", "kept", "inputs_read")
# A lease sets variables and moves a GPU's state, and the end of a cell updates its inputs.
SET_BY_KERNEL = "environment", "cuda_random", "cuda_seeds", "cudnn_dropout", "inputs_read", "failures"
# The library whose adapter has the part's functions.
IN_ADAPTERS = {"backend": "matplotlib", "figures": "matplotlib", "matplotlib": "matplotlib",
               "numpy_options": "numpy", "pandas_options": "pandas", "sklearn": "sklearn",
               "torch_options": "torch", "cuda_random": "torch", "cuda_seeds": "torch", "xpu_random": "torch",
               "cudnn_dropout": "torch", "keras": "keras", "keras_precision": "keras"}

_functions = {**vars(environment), **vars(interpreter), **vars(native_settings), **vars(lazy_imports),
              **globals(),
              "capture_library_modules": library_modules.capture,
              "restore_library_modules": library_modules.restore,
              "capture_jax": jax_parts.options, "restore_jax": jax_parts.set_options,
              **{"capture_" + part: functools.partial(capture_in_adapter, part) for part in IN_ADAPTERS},
              **{"restore_" + part: functools.partial(restore_in_adapter, part) for part in IN_ADAPTERS}}
# In this order, random numbers do not lie beside what each cell changes.
CAPTURES = {part: STREAMS[part].capture if part in STREAMS else _functions["capture_" + part]
            for part in (*EARLY, *OPTIONS, *reversed(PARTS))}
RESTORES = {part: STREAMS[part].restore if part in STREAMS else _functions["restore_" + part]
            for part in (*CAPTURES, *RELEASED)}


# ---- all ----


begin()


def capture(shell=None):
    state = {}
    for part, look in CAPTURES.items():
        v = capture_setting(part, look)
        if v is not None:
            state[part] = v
    if shell is not None:
        state["shell"] = shell_state.capture_shell(shell)
    return state


def renew(state, shell):
    """Returns what capture() would, given its last result, if only the kernel's own code has run since."""
    state = dict(state)
    for part in SET_BY_KERNEL:
        state[part] = capture_setting(part, CAPTURES[part])
    state["shell"] = shell_state.capture_shell(shell, state["shell"]["aliases"])
    return {part: state[part] for part in (*CAPTURES, "shell") if state.get(part) is not None}


def libraries(state):
    """Top-level names of packages that cells had loaded."""
    return modules.top_level(listed(state.get("modules", ())))


def reset(state):
    """In a process that has run cells: what the state does not tell is as the process began."""
    if "path" not in state:
        environment.restore_path(environment.start["path"])
    interpreter.reset_process()
    for part, library in ("pandas_options", "pandas"), ("matplotlib", "matplotlib"), ("jax", "jax"):
        if part not in state and loaded(library):
            RESTORES[part]({})
    if "ipython" in state:
        traits.reset(state["ipython"])
    known = libraries(state)
    for name, logger in modules.loggers():
        if name not in state["logging"]["levels"] and not modules.set_up_since(name, known):
            # Libraries are imported before restore() runs, and would log everything if the root had level 0.
            logger.setLevel(state["logging"]["root"] if name == "root" else 0)
            logger.disabled, logger.propagate = False, True


def restore(state, shell=None, parts=PARTS):
    """Sets what was captured; returns what the user should know, as sentences."""
    notes = []
    if parts is EARLY:
        repeated_imports.note_saved(state.get("own_modules", {}), listed(state.get("modules", ())))
    if "modules" in state and "modules" in parts:
        state = {**state, "modules": mentioned(state["modules"], state.get("shell"))}
    for part in (*parts, *(RELEASED if "ipython" in parts else ())):
        if part not in state:
            continue
        if secret_values.is_incomplete(state[part]):
            notes.append(message("secret-settings-lost", settings=part.replace("_", " ")))
            continue
        try:
            note = RESTORES[part](state[part])
        except Exception as e:
            note = message("part-not-restored", name=part.replace("_", " "), why=f"{type(e).__name__}: {e}")
        if note:
            notes.append(note)
    if shell is not None and "shell" in state:
        shell_state.restore_shell(state["shell"], shell)
    return notes
