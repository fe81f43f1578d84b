"""What a notebook has left where no variable leads: attributes that it has set in modules, variables of modules
that lie beside it, handlers of loggers and of signals, keys of globals() that are no names. They share objects
with the notebook's names, so they are saved like names, under ones that no variable can have:

    statistics.mean                a patched function
    helpers.cache                  a variable of helpers.py beside the notebook
    handlers of logger app      also filters
    handler of signal 12
    line magic greet
    pyplot's figure 1
    open comm 5f3a...              with its widget, which a page shows
    option pandas display.float_format
    module made by the notebook: mock
    registry csv
    library state mlflow.tracking.fluent._active_experiment_id
    called by event post_run_cell
    known to collections.abc Sequence
    key 'a b'
"""

import _signal
import abc
import contextlib
import functools
import importlib
import inspect
import itertools
import logging
import os
import re
import signal
import sys
import types
import zlib
from io import open  # the notebook may wrap the builtin one

from reitos import _state, adapters
from reitos.patches import import_hooks
from reitos.state.common import generated_code, held_files, user_code
from reitos.state.common.errors import capture_setting
from reitos.state.common.mark import import_module
from reitos.state.common.names import cell_sources, keys
from reitos.state.common.reflection import ABSENT, class_name, find, lookup, originals
from reitos.state.common.user_code import own_modules
from reitos.state.process import (
    baseline,
    computed_defaults,
    hooks,
    jax_parts,
    library_state,
    native_settings,
    patches,
    registries,
    settings,
    traits,
)
from reitos.wording import losses
from reitos.wording.messages import message

SIGNALS = [int(n) for n in signal.valid_signals() if n not in (signal.SIGINT, _state.WATCHDOG_SIGNAL)]
LOGGER, SIGNAL, MAGIC, FIGURE = " of logger ", "handler of signal ", " magic ", "pyplot's figure "
COMM, OPTION, COLORS = "open comm", "option ", "colormap "  # older images have one entry, "open comms"
MADE, REGISTRY, KEY = "module made by the notebook: ", "registry ", "key "
TREES = (REGISTRY + "jax",)  # it holds nothing but classes, and changes by a new one only
WIDGET_CONTROL = "jupyter.widget.control"
TEXTS_MAX = 8  # earlier sources of a module


def is_alias(magic):
    return type(magic).__name__ == "MagicAlias"


class Start:
    """How the process began, and what has been looked at since."""

    def __init__(self):
        user_code.note_start()
        listed = os.environ.get("PYTHONPATH", "").split(os.pathsep)
        self.pythonpath = {os.path.abspath(p) for p in listed if p}
        self.listed = {}      # name of a module from there, or of a large editable package -> (spec, sum)
        self.handlers = [h for _, logger in loggers() for h in (*logger.handlers, *logger.filters)]
        self.signals = dict(signals())
        self.interrupt = None  # a script's own handler of SIGINT, which a save replaces while it runs
        self.libraries = top_level(sys.modules)
        self.modules, self.own = set(), {}
        self.elsewhere = {}   # as elsewhere() gave it in the process before
        self.attributes = {}  # class of an own module -> (names of its data, number of all that it has)
        self.defaults = {}    # function or class of an own module -> paths of its computed defaults
        self.made, self.cells = set(), 0  # names of modules without files; cells that were looked at for them
        self.comms = {}       # id -> the entry that comms() gave
        self.loaded = {}      # name of an own module -> (its spec, when its file was written last, its sum)
        self.texts = {}       # name of an own or listed module -> the sources that it has had, the last now
        self.magics = {}      # kind -> (all magics when they were looked at, those of the notebook)
        shell = traits.shell_now()
        tables = shell.magics_manager.magics.values() if shell else ()
        self.aliases = [f for table in tables for f in table.values() if is_alias(f)]  # IPython's


def top_level(names):
    return {n.partition(".")[0] for n in names}


def loggers():
    yield "root", logging.root
    for name, logger in list(logging.root.manager.loggerDict.items()):
        if isinstance(logger, logging.Logger):
            yield name, logger


def signals():
    """(number, handler) of all but interrupts; 0 and 1 are the default and to ignore it."""
    return list(zip(SIGNALS, map(_signal.getsignal, SIGNALS)))


start = Start()


def begin():
    start.__init__()
    generated_code.begin()
    patches.begin()
    hooks.begin()
    registries.begin()
    settings.begin()
    baseline.begin(jax_parts.watch)


# ---- modules beside the notebook ----


def elsewhere():
    """{name: file} of own modules that an import would not find: since they were loaded, the working folder or
    sys.path has changed."""
    found, folders = {n: f for n, f in start.elsewhere.items() if n not in sys.modules}, None
    for name, module in start.own.items():
        if "." not in name and isinstance(vars(module).get("__file__"), str):
            folders = folders or user_code.searched_folders()
            folder = os.path.dirname(os.path.abspath(module.__file__))
            if (os.path.dirname(folder) if hasattr(module, "__path__") else folder) not in folders:
                found[name] = os.path.abspath(module.__file__)
    return found


def find_elsewhere(files):
    start.elsewhere = files
    import_hooks.set_fallback_files(files)


def by_reference(v):
    """Would an import give the same?"""
    if isinstance(v, types.ModuleType):
        return True
    if isinstance(v, type):
        return find(*class_name(v)) is v
    return isinstance(v, types.FunctionType) and find(v.__module__, v.__qualname__) is v


def note_if_made_later(module, attribute, v):
    """A class or function that a function has added to an own module: an import would not give it."""
    imported = baseline.state.imported_names.get(module)
    if imported is None or attribute in imported:
        return
    is_class = issubclass(type(v), type)
    if is_class or (type(v) is types.FunctionType and v.__code__.co_flags & inspect.CO_NESTED):
        originals.setdefault((module, "", attribute), ABSENT)


def written_at(module):
    try:
        return os.stat(vars(module)["__file__"]).st_mtime_ns
    except (OSError, KeyError, TypeError):
        return None


def sum_of(module):
    text = text_of(module)
    return None if text is None else zlib.crc32(text)


def text_of(module):
    with contextlib.suppress(OSError, KeyError, TypeError), open(vars(module)["__file__"], "rb") as f:
        return f.read()


def imported_text_of(module):
    """Returns the source of a module that was just imported, which need not have come from its file."""
    text = held_files.imported_text(module)
    return text_of(module) if text is None else text


def note_text(name, text):
    earlier = [known for known in start.texts.get(name, ()) if known != text]
    start.texts[name] = [*earlier[-TEXTS_MAX:], text]


def note_loaded(name, module):
    """Remembers the source of a module that was just imported, and returns its sum."""
    text = imported_text_of(module)
    if text is not None and str(module.__file__).endswith(".py"):
        note_text(name, text)
    return None if text is None else zlib.crc32(text)


def known_texts(name):
    return start.texts.get(name, [])


def edited():
    """By module, the source of those that have changed since this process loaded them."""
    list(variables())
    texts = {name: text_of(sys.modules[name]) for name in start.texts if name in sys.modules}
    return {name: text for name, text in texts.items() if text not in (None, start.texts[name][-1])}


def note_updated(name, text):
    """The module was changed in place to match `text`, which its file has."""
    held_files.forget_text(name)
    note_text(name, text)
    if name in baseline.state.imported_names:
        classes = re.findall(rb"(?m)^class\s+(\w+)", text)
        baseline.state.imported_names[name].update(word.decode() for word in classes)
    if name in start.loaded:
        start.loaded[name] = start.loaded[name][0], written_at(start.own[name]), zlib.crc32(text)
    else:
        start.listed[name] = start.listed[name][0], zlib.crc32(text)


def outdated():
    """Own modules whose files have changed since they were loaded: another process gets another module."""
    return [n for n, (_, written, _) in start.loaded.items() if written_at(start.own[n]) != written]


def has_same_source(name):
    """Whether an own module's file is as it was loaded, even if it was written again since."""
    known = start.loaded.get(name)
    return known is not None and known[2] is not None and sum_of(start.own[name]) == known[2]


def sums():
    """Of the files that own modules were loaded from, and other modules that no package version describes."""
    return {name: known[-1] for name, known in (*start.listed.items(), *start.loaded.items())}


def others(then):
    """Own modules that are not what they were when sums() gave `then`."""
    list(variables())
    return [name for name, known in sums().items() if then.get(name, known) != known]


def of_own_module(name):
    """Was it collected by variables()?"""
    while "." in name:
        name = name.rpartition(".")[0]
        if name in own_modules:
            return True
    return False


def is_data(v):
    """Of a class: no method, property or other descriptor."""
    return not isinstance(v, type) and lookup(type(v), "__get__") is None


def attributes(cls):
    """(name, value) of the data that a class has. What a library's metaclass has made of it belongs together,
    and comes with the import."""
    content = vars(cls)
    names, size = start.attributes.get(cls, ((), 0))
    if size != len(content):
        plain = type(cls) in (type, abc.ABCMeta) or type(cls).__module__ in own_modules
        names = [n for n, v in content.items() if plain and not n.startswith(("__", "_abc_")) and is_data(v)]
        start.attributes[cls] = names, len(content)
    return [(n, content[n]) for n in names if n in content]


def remembered(f):
    """(name, value) of what a function has kept: attributes, and arguments' defaults that can change."""
    found = [(n, v) for n, v in vars(f).items() if not n.startswith("__")]
    if any(type(v) in (list, dict, set) for v in f.__defaults__ or ()):
        found.append(("__defaults__", f.__defaults__))
    return found


def defaults_of(name: str, owner: object) -> list[tuple[str, object]]:
    """Returns the entries for the computed defaults of a function or class of the own module `name`."""
    module = start.own[name]
    paths = start.defaults.get(owner)
    if paths is None:
        texts = known_texts(name)
        paths = start.defaults[owner] = computed_defaults.find(owner, texts[-1], vars(module)) if texts else []
    entries = [(f"{name}.{path}", computed_defaults.read(module, path)) for path in paths]
    return [entry for entry in entries if entry[1] is not ABSENT]


def sum_listed_modules():
    for name, (known_spec, _) in start.listed.items():
        module = sys.modules.get(name)
        if type(module) is types.ModuleType and vars(module).get("__spec__") is not known_spec:
            start.listed[name] = vars(module).get("__spec__"), note_loaded(name, module)


def variables():
    if len(sys.modules) != len(start.modules):
        names = set(sys.modules)
        # The answers are alike in one package.
        is_own, folder_of = functools.cache(user_code.is_beside), functools.cache(user_code.source_folder)
        for name in names - start.modules:
            if is_own(name.partition(".")[0]):
                start.own[name] = sys.modules[name]
                own_modules.add(name)
            elif folder_of(name.partition(".")[0]) in start.pythonpath | user_code.editable_folders():
                start.listed[name] = None, None
        start.modules = names
    sum_listed_modules()
    for name, module in start.own.items():
        if sys.modules.get(name) is module:
            spec = vars(module).get("__spec__")
            if start.loaded.get(name, (None,))[0] is not spec:
                start.loaded[name] = spec, written_at(module), note_loaded(name, module)
            for attribute, v in list(vars(module).items()):
                if attribute.startswith("__"):
                    continue
                note_if_made_later(name, attribute, v)
                if not by_reference(v):
                    yield f"{name}.{attribute}", v
                elif isinstance(v, (type, types.FunctionType)) and v.__module__ == name:
                    found = attributes(v) if isinstance(v, type) else remembered(v)
                    yield from ((f"{name}.{v.__qualname__}.{n}", x) for n, x in found)
                    yield from defaults_of(name, v)


def is_made(name, v):
    """By types.ModuleType(), and not by a library for itself."""
    top, _, rest = name.partition(".")
    if not isinstance(v, types.ModuleType) or v is sys.modules["__main__"] or name in sys.builtin_module_names:
        return False
    return (vars(v).get("__spec__") is None and "__file__" not in vars(v) and "cython" not in top
            and (not rest or top in start.made or is_made(top, sys.modules.get(top))))


def made(namespace):
    """Modules that cells have put into sys.modules."""
    sources = cell_sources(namespace)
    if isinstance(sources, list):
        if any("modules" in source for source in sources[start.cells:]):
            start.made.update(name for name, v in list(sys.modules.items()) if is_made(name, v))
        start.cells = len(sources)
    for name in sorted(start.made):
        if is_made(name, sys.modules.get(name)):
            yield MADE + name, sys.modules[name]


# ---- handlers ----


def added_to(logger, kind):
    """Handlers or filters that it did not have at the start, but for those that torch gives all its loggers."""
    torchs = getattr(sys.modules.get("torch._logging._internal"), "handlers", ())
    return [h for h in getattr(logger, kind) if h not in start.handlers and h not in torchs]


def set_on(logger, kind, wanted):
    one = kind[:-1].title()  # as in addHandler()
    for h in added_to(logger, kind):
        getattr(logger, "remove" + one)(h)
    for h in wanted:
        getattr(logger, "add" + one)(h)


def set_up_since(logger, libraries):
    """By the library whose name it has, which is loaded now and was not, when `libraries` were."""
    [top] = top_level([logger])
    return top in sys.modules and top not in libraries and top not in start.libraries


def handlers():
    for name, logger in loggers():
        for kind in ("handlers", "filters") if logger.handlers or logger.filters else ():
            added = added_to(logger, kind)
            if added and not adapters.is_process_state(kind + LOGGER + name):
                yield kind + LOGGER + name, added
    for number, now in signals():
        if callable(now) and now is not start.signals[number]:
            yield SIGNAL + str(number), now
    if start.interrupt is not None:
        yield SIGNAL + str(int(signal.SIGINT)), start.interrupt


def magics(shell):
    for kind, known in shell.magics_manager.magics.items():
        if start.magics.get(kind, ((),))[0] != known:
            now = known.copy()
            ours = {n: f for n, f in now.items()
                    if getattr(f, "__module__", None) == "__main__" or is_alias(f) and f not in start.aliases}
            start.magics[kind] = now, ours
        for name, f in start.magics[kind][1].items():
            method = isinstance(f, types.MethodType)  # its owner has a table of such methods
            yield kind + MAGIC + name, (f.__self__, f.__func__.__name__) if method else f


# ---- figures that are open ----


def figures():
    helpers = sys.modules.get("matplotlib._pylab_helpers")
    for number, manager in list(helpers.Gcf.figs.items()) if helpers else ():
        yield f"{FIGURE}{number}", manager.canvas.figure


def place_figure(number, figure):
    """Unpickling has opened it already, under another number. The last one is the current one."""
    figs = sys.modules["matplotlib._pylab_helpers"].Gcf.figs
    manager = figure.canvas.manager
    if manager is None or figs.pop(manager.num, None) is None:
        return
    other = figs.pop(number, None)
    if other is not None:
        other.num = max([number, *figs]) + 1
        figs[other.num] = other
    manager.num = number
    figs[number] = manager
    if "matplotlib_inline.backend_inline" in sys.modules:  # else it is shown once more, as if it were new
        sys.modules["matplotlib_inline.backend_inline"].show._to_draw = []


# ---- comms, of which a page has the other end ----


def comm_tables():
    """The dicts in which messages of a page find whom they are for: comms, and widgets, by id."""
    comm, widget = sys.modules.get("comm"), patches.loaded("ipywidgets.widgets.widget")
    # ipykernel 6.17 does not share its manager with the comm package.
    manager = getattr(getattr(traits.shell_now(), "kernel", None), "comm_manager", None)
    if manager is None and comm:
        manager = comm.get_comm_manager()
    return manager.comms if manager else {}, getattr(widget, "_instances", {})


def notebook_comms(table):
    """Without the one on which a JupyterLab tab asks for the state of widgets. Each tab opens its own."""
    return {i: comm for i, comm in list(table.items()) if getattr(comm, "target_name", "") != WIDGET_CONTROL}


def comms():
    """An entry for each, so that one that cannot be saved does not take the others with it."""
    (found, widgets), before = comm_tables(), start.comms
    start.comms = {}
    for i, comm in notebook_comms(found).items():
        entry = {i: comm}, {i: widgets[i]} if i in widgets else {}
        start.comms[i] = before[i] if before.get(i) == entry else entry  # the same object counts as unchanged
        yield f"{COMM} {i}", start.comms[i]


def forget_subshells(comm):
    """Makes a restored comm follow the page's choice of subshell. ipykernel 7.4 routes a message to the
    subshell that last used its comm, and that one may have ended."""
    fields = getattr(comm, "__dict__", {})
    if fields.get("_reply_subshell_id"):
        del fields["_reply_subshell_id"]
    awaited = fields.get("_reply_subshell_ids", {})
    for request, subshell in list(awaited.items()):
        if subshell:
            del awaited[request]


def place_comms(found):
    tables = comm_tables()
    for comm in found[0].values():
        forget_subshells(comm)
    for i in found[0].keys() & tables[0].keys():
        tables[0][i]._closed = True  # it has a successor: the page is not to hear of its end
    for i, new in found[1].items():
        if (old := tables[1].get(i, new)) is not new:
            old._trait_values["comm"] = None  # or it would unregister its successor when it is collected
    for table, new in zip(tables, found):
        table.update(new)


# ---- options of libraries that are functions or other objects ----


def options():
    from reitos.state.process import ambient
    for name, v in ambient.object_options():
        yield OPTION + " ".join(name), v


# ---- all ----


def in_libraries(namespace):
    found = library_state.collect()
    capture_setting("native settings", native_settings.catch_up)
    saved = top_level(module for module, *_ in found.values())
    settings.examine(namespace, saved, native_settings.log.statements)
    return found.items()


def collect(namespace, shell):
    """A dict, as of names. A kind of setting that cannot be read is left out, and the restore names it."""
    found = dict(itertools.chain(made(namespace), variables()))
    capture_setting("library state", baseline.prepare_references, [*namespace.values(), *found.values()])
    found.update(in_libraries(namespace))
    capture_setting("assignments to modules and classes", found.update, patches.patched(namespace))
    capture_setting("handlers of logs and signals", found.update, handlers())
    capture_setting("open figures", found.update, figures())
    capture_setting("open widgets", found.update, comms())
    found.update(options())
    found.update((REGISTRY + n, v) for n, v in registries.entries())
    found.update((n, (key, v)) for n, key, v in keys(namespace))
    capture_setting("hooks", found.update, hooks.collect(namespace, shell))
    if shell is not None:
        capture_setting("magics", found.update, magics(shell))
    return found


def owner_at(path):
    """(name of a module, name of a class in it or "") of what was collected as `path`.attribute"""
    parts = path.split(".")
    for n in range(len(parts), 0, -1):
        module = ".".join(parts[:n])
        with contextlib.suppress(ModuleNotFoundError):
            import_module(module)
            return module, ".".join(parts[n:])
    raise ImportError(f"{path} cannot be imported")


def namespace_of(shell):
    return shell.user_ns if shell else vars(sys.modules["__main__"])


def variable_at(path):
    """(name of a module, of a class or object in it or "", attribute)"""
    path, _, attribute = path.rpartition(".")
    return *owner_at(path), attribute


def place(name, value, shell):
    """Puts back what was collected under a name."""
    if library_state.is_entry(name):
        library_state.place(value)
    elif name.startswith(KEY):
        key, found = value
        namespace_of(shell)[key] = found
    elif LOGGER in name:
        kind, _, name = name.partition(LOGGER)
        set_on(dict(loggers()).get(name) or logging.getLogger(name), kind, value)
    elif name.startswith(SIGNAL):
        signal.signal(int(name[len(SIGNAL):]), value)
    elif name.startswith(FIGURE):
        place_figure(int(name[len(FIGURE):]), value)
    elif name.startswith(OPTION):
        from reitos.state.process import ambient
        ambient.set_option(*name.split()[1:], value)
    elif name.startswith(COMM):
        place_comms(value)
    elif name.startswith((hooks.CALLED, hooks.KNOWN, hooks.REMEMBERED)):
        hooks.place(name, value, shell, namespace_of(shell))
    elif name.startswith(MADE):
        sys.modules[name[len(MADE):]] = value
        start.made.add(name[len(MADE):])
    elif name.startswith(REGISTRY):
        name = name[len(REGISTRY):]
        if registries.knows(name):
            registries.put(name, value)
        else:
            library_state.place_released(*owner_at(name), value)
    elif name.startswith(COLORS):  # in older images
        importlib.import_module("matplotlib").colormaps.register(value, name=name[len(COLORS):], force=True)
    elif MAGIC in name:
        kind, _, name = name.partition(MAGIC)
        if shell is not None:
            f = getattr(*value) if isinstance(value, tuple) else value
            shell.register_magic_function(f, kind, name)
    elif computed_defaults.STEP in name:
        module, inner, parameter = variable_at(name)
        computed_defaults.write(sys.modules[module], f"{inner}.{parameter}", value)
    else:
        module, inner, attribute = variable_at(name)
        at = patches.holder(module, inner)
        if not user_code.is_beside(module):
            patches.patch((module, inner, attribute), patches.value_at(at, attribute))
        setattr(at, attribute, value)


def undo_attribute(path, attribute, known):
    module, inner = owner_at(path)
    at = patches.holder(module, inner)
    if not user_code.is_beside(module):
        value = patches.original((module, inner, attribute))
        patches.start.patched.discard((module, inner, attribute))
    elif any(name.startswith(path + ".") for name in known):
        value = patches.ABSENT
    else:
        return  # the module was not loaded then, and is as an import would give it
    delattr(at, attribute) if value is patches.ABSENT else setattr(at, attribute, value)


def undo(name, known, libraries, shell):
    """Takes away what was collected under a name. KeyError: nobody knows what was there before."""
    if name.startswith(KEY):
        found = namespace_of(shell)
        del found[next(key for n, key, _ in keys(found) if n == name)]
    elif LOGGER in name:
        kind, _, name = name.partition(LOGGER)
        if not set_up_since(name, libraries):
            set_on(dict(loggers())[name], kind, ())
    elif name.startswith(SIGNAL):
        number = int(name[len(SIGNAL):])
        signal.signal(number, start.signals[number])
    elif name.startswith((hooks.CALLED, hooks.KNOWN, hooks.REMEMBERED)):
        hooks.place(name, None, shell, namespace_of(shell))
    elif name.startswith(MADE):
        del sys.modules[name[len(MADE):]]
    elif name.startswith(REGISTRY):
        registries.take_back(name[len(REGISTRY):])
    elif MAGIC in name:
        kind, _, name = name.partition(MAGIC)
        del shell.magics_manager.magics[kind][name]
    elif computed_defaults.STEP in name:
        pass  # the import has made it
    elif not name.startswith((FIGURE, COMM, OPTION)):  # a page has the first two, ambient.reset() the last
        path, _, attribute = name.rpartition(".")
        undo_attribute(path, attribute, known)


def reset(known, libraries, namespace, shell):
    """What cells have left in modules is as it was before, but for the names `known`: another state has those.
    `libraries`: that were loaded in that one. Returns sentences on what stays."""
    stays, now = [], collect(namespace, shell)
    for name in sorted(now.keys() - known):
        try:
            if library_state.is_entry(name):
                library_state.undo(now[name])
            else:
                undo(name, known, libraries, shell)
        except Exception:
            stays.append(name)
    return [message("changes-not-reverted", names=", ".join(stays))] if stays else []


def put_back(left, namespace, shell):
    """`left`: what collect() gave before another state was here for a while."""
    reset(left.keys(), (), namespace, shell)
    place_all([n for n in left if not n.startswith((FIGURE, COMM))], dict(left), shell)


def is_variable(name):
    return "." not in name and " " not in name


def place_all(names, found, shell):
    """Takes what was collected out of the dict `found`, which has these names. Returns sentences on what
    could not be put back."""
    lost = [name for name in names if library_state.is_entry(name) and name not in found]
    taken = {name: found.pop(name) for name in names if not is_variable(name) and name in found}
    notes = library_state.withhold(taken, lost)
    for name, value in taken.items():
        try:
            place(name, value, shell)
        except Exception as e:
            if not name.startswith(library_state.DERIVED):
                text = message("part-not-restored", name=name, why=f"{type(e).__name__}: {e}")
                notes.append(losses.note(text, losses.LOST, [name]))
    return notes
