"""Describes variables as text by using their public interface. Runs in the process under test.

It calls no reducer and shares no code with saving, so it sees what a reducer loses. A probe may change its
object or call the mock service, so the process runs no cell afterwards.
"""

import gc
import json
import logging
import os
import re
import sys
import types
import warnings
import zlib

DEPTH = 3
ITEMS_MAX = 40
TEXT_MAX = 2000
# What repr() commonly leaves out. Other properties are read only near the variable.
PROPERTIES = ("dtype", "dtypes", "shape", "attrs", "encoding", "index", "columns", "freq", "schema", "mask",
              "requires_grad", "is_leaf", "grad", "adj", "assumptions0")
# These describe memory or the process, and not a value.
IGNORED = {"base", "ctypes", "data_ptr", "flags", "this", "thisown", "handle", "pid", "ident", "native_id"}
EXPORTS = "state_dict", "get_params", "get_config", "model_dump", "to_dict", "to_json", "getvalue", "getstate"
GETTER = re.compile(r"get_?[A-Z]\w+|Get[A-Z]\w+|get_\w+")  # called only if it is native
# Expressions in `x`, by the package and name of a class in its MRO.
PROBES = {
    "anthropic.Anthropic": "x.messages.create(model='m', max_tokens=9, messages=HELLO).content[0].text",
    "chromadb.Client": "sorted((c.name, c.count()) for c in x.list_collections())",
    "chromadb.Collection": "x.get(include=['documents', 'metadatas', 'embeddings'])",
    "_duckdb.DuckDBPyConnection": "[(t, x.table(t).fetchall()) for t, in x.sql('show tables').fetchall()]",
    "_duckdb.DuckDBPyRelation": "sorted(x.fetchall(), key=repr)",
    "faiss.Index": "x.search(load('numpy').ones((1, x.d), 'float32'), 5)",
    "gymnasium.Env": "x.action_space.seed(0), x.step(x.action_space.sample())",
    "h5py.Dataset": "x[()]",
    "h5py.Group": "list(x), dict(x.attrs)",
    "httpx.Client": "x.get(SERVICE + '/v1/models').text",
    "langchain_core.BaseChatModel": "x.invoke('Hello').content",
    "langchain_core.Embeddings": "x.embed_query('Hello')",
    "lightgbm.Booster": "x.model_to_string().partition('parameters:')[0]",
    "lightgbm.Dataset": "x.construct().num_data(), x.get_label(), x.get_weight()",
    "numpy.Generator": "x.random()",
    "openai.OpenAI": "x.chat.completions.create(model='m', messages=HELLO).choices[0].message.content",
    "rdkit.Mol": "x.GetPropsAsDict(True), [c.GetPositions() for c in x.GetConformers()], "
                 "[(a.GetSymbol(), a.GetPropsAsDict(False, False)) for a in x.GetAtoms()]",
    "spacy.Language": "x('Ada moved to Paris in 1840.').to_json()",
    "sqlalchemy.Engine": "[(t, x.connect().exec_driver_sql(f'select * from {t}').all())"
                         " for t in load('sqlalchemy').inspect(x).get_table_names()]",
    "sqlite3.Connection": "list(x.iterdump())",
    "xgboost.Booster": "x.get_dump()",
    "xgboost.DMatrix": "x.get_data().toarray(), x.get_label(), x.get_weight()",
}
SCALARS = str, bytes, int, float, complex, type(None)
ATOMS = *SCALARS, type, types.ModuleType, types.FunctionType
ADDRESS = re.compile(r"0x[0-9a-fA-F]{6,}")
OBJECT_ID = re.compile(r"\d{7,}")


def abridged(text):
    text = ADDRESS.sub("0x", text)
    if len(text) > TEXT_MAX:
        return f"{text[:TEXT_MAX]}... {zlib.crc32(ascii(text).encode())}"
    return text


def shown(value):
    """Dicts and sets are sorted, because their order can depend on addresses and on a library's caches."""
    if type(value) in (dict, set, frozenset):
        items = value.items() if type(value) is dict else value
        return abridged(f"{{{', '.join(sorted(ADDRESS.sub('0x', repr(item)) for item in items))}}}")
    return abridged(repr(value))


def data_of(value, depth=6):
    """The plain data in a result, with every digit. Of other objects, only the class."""
    if isinstance(value, SCALARS):
        return repr(value)
    if depth and isinstance(value, dict):
        return f"{{{', '.join(sorted(f'{shown(k)}: {data_of(v, depth - 1)}' for k, v in value.items()))}}}"
    if depth and isinstance(value, (list, tuple, set, frozenset)) or type(value).__name__ == "Row":
        items = [data_of(item, depth - 1) for item in value]
        return f"[{', '.join(sorted(items) if isinstance(value, (set, frozenset)) else items)}]"
    if hasattr(type(value), "tobytes") and hasattr(value, "dtype") and value.size > ITEMS_MAX:
        return f"{value.shape} {value.dtype.hasobject or zlib.crc32(value.tobytes())}"
    if depth and hasattr(type(value), "tolist"):
        return data_of(value.tolist(), depth - 1)
    return type(value).__name__


def attempt(function, *args):
    """An exception is an observation too: plain Python must raise the same one."""
    try:
        return function(*args)
    except Exception as error:
        return f"raises {type(error).__name__}"


def result_of(function, *args):
    return attempt(lambda: abridged(data_of(function(*args))))


def configured_loggers(manager):
    """The others come with any import, such as that of Parso by the first completion."""
    return {name: logger for name, logger in manager.loggerDict.items() if isinstance(logger, logging.Logger)
            and (logger.level or logger.handlers or logger.filters or logger.disabled or not logger.propagate)}


def parts_of(value):
    if type(value) in (list, tuple):
        return [(f"[{i}]", item) for i, item in enumerate(value[:ITEMS_MAX])]
    if type(value) is dict:
        parts = [(f"[{shown(key)}]", item) for key, item in list(value.items())[:ITEMS_MAX]]
        return sorted(parts, key=lambda part: part[0])
    attributes = getattr(value, "__dict__", {})
    if type(value) is logging.Manager:
        attributes = {**attributes, "loggerDict": configured_loggers(value)}
    # An attribute that hides a descriptor is a cached property, which may be computed again.
    return [(f".{name}", attributes[name]) for name in sorted(attributes)
            if not name.startswith("_") and not hasattr(getattr(type(value), name, None), "__get__")]


def uses_of(value):
    """(expression, result) of the object's properties, native getters, exports and probes."""
    kind = type(value)
    members = {name: member for base in reversed(kind.__mro__) for name, member in vars(base).items()}
    for name, member in sorted(members.items()):
        if name.startswith("_") or name in IGNORED or name in PROPERTIES:
            continue
        if hasattr(member, "__set__"):
            yield f".{name}", result_of(getattr, value, name)
        elif name in EXPORTS or (GETTER.fullmatch(name) and callable(member)
                                 and not isinstance(member, (types.FunctionType, staticmethod))):
            yield f".{name}()", result_of(lambda name: getattr(value, name)(), name)
    names = {"x": value, "load": __import__, "HELLO": [{"role": "user", "content": "Hello"}],
             "SERVICE": os.environ.get("SERVICE_URL")}
    for base in kind.__mro__:
        probe = PROBES.get(f"{str(base.__module__).partition('.')[0]}.{base.__name__}")
        if probe and (names["SERVICE"] or not re.search("HELLO|Hello|SERVICE", probe)):
            yield f" probed as {base.__name__}", result_of(eval, probe, names)


def lines_of(path, value, depth, is_near=True):
    """`is_near`: the variable itself, or an item of its containers."""
    kind = type(value)
    yield f"{path}: {kind.__qualname__} = {attempt(shown, value)}"
    if isinstance(value, ATOMS):
        return
    for name in PROPERTIES:
        if hasattr(kind, name) and not callable(getattr(kind, name)):
            yield f"{path}.{name} = {attempt(lambda name: shown(getattr(value, name)), name)}"
    if hasattr(kind, "tolist"):  # every element, with every digit
        yield f"{path}.tolist() = {result_of(lambda: zlib.crc32(ascii(shown(value.tolist())).encode()))}"
    if depth > 1:
        for step, part in parts_of(value):
            yield from lines_of(path + step, part, depth - 1, is_near and kind in (list, tuple, dict))
    if is_near:
        yield from (f"{path}{use} = {result}" for use, result in uses_of(value))


def is_exported(kind):
    """Not so a copy of a library's class."""
    homes = str(kind.__module__), str(kind.__module__).partition(".")[0]
    return any(each is kind for home in homes if home in sys.modules
               for each in list(vars(sys.modules[home]).values()))


def tables_of_ids(value, ids):
    """The attributes whose keys all contain the id() of a live object. A restore must renew such keys."""
    return [name for name, table in sorted(vars(value).items())
            if isinstance(table, (dict, set)) and table and all(
                type(key) in (int, str) and not ids.isdisjoint(map(int, OBJECT_ID.findall(str(key))))
                for key in table)]


def close_each(found):
    """Closes the files and connections in turn. Yields each one's name, and those that close with it."""
    def states():
        return {name: (result_of(getattr, value, "closed"), result_of(bool, value))
                for name, value in found.items() if not isinstance(value, ATOMS)}

    for name, value in found.items():
        is_handle = hasattr(type(value), "close") and hasattr(type(value), "__exit__")
        if is_handle and not any(value is stream for stream in (sys.stdin, sys.stdout, sys.stderr)):
            before = states()
            attempt(value.close)
            yield name, [other for other, state in states().items() if state != before[other]]


def describe(shell):
    """{variable: text}, which also lists the aliases of a mutable object."""
    found = {name: value for name, value in sorted(shell.user_ns.items())
             if not name.startswith("_") and name not in shell.user_ns_hidden}
    classes = {name: value for name, value in found.items() if isinstance(value, type)}
    described, objects = {}, gc.get_objects()
    ids = set(map(id, objects))
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        for name, value in found.items():
            lines = [attempt("\n".join, lines_of(name, value, DEPTH))]
            if type(value) is dict:
                lines.append(f"order: {abridged(repr(list(value)))}")
            if type(value).__hash__ in (None, object.__hash__):
                lines.append(f"aliases: {[other for other in found if found[other] is value]}")
            kinds = [other for other, kind in classes.items() if attempt(isinstance, value, kind) is True]
            lines.append(f"instance of: {kinds}")
            if name in classes:
                lines.append(f"exported: {is_exported(value)}")
            if not isinstance(value, ATOMS):
                lines.append(f"keyed by id(): {attempt(tables_of_ids, value, ids)}")
            described[name] = "\n".join(lines)
        for name, closed in close_each(found):
            for other in closed:
                described[other] += f"\ncloses with: {name}"
    return described


def write_json(shell, path):
    """To a file, because probes may print."""
    with open(path, "w") as file:
        json.dump(describe(shell), file)
