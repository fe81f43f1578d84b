"""Classifies values without importing their libraries."""

from __future__ import annotations

import enum
import functools
import math
import pathlib
import types
from collections.abc import Iterable
from typing import Any

from reitos.autosave.continuing.comparing import containers
from reitos.state.common import reach, reflection
from reitos.state.common.user_code import is_own
from reitos.state.objects import field_rules
from reitos.state.objects.weights import is_weight

SCALARS = frozenset({type(None), bool, int, float, complex, str, bytes, range})
SCALAR_IDS = frozenset(map(id, SCALARS))  # a metaclass may refuse to be hashed
LOADER = "torch.DataLoader"
PIPELINE = "tensorflow.DatasetV2"
PASSES = "torch._BaseDataLoaderIter", "reitos.RestoredLoaderIterator"
MODELS = "torch.Module", "keras.Layer"
SCHEDULERS = "torch.LRScheduler", "torch.ReduceLROnPlateau", "timm.Scheduler"
ARRAYS = "numpy.ndarray", "torch.Tensor", "jaxlib.ArrayImpl", "tensorflow.EagerTensor", "keras.Variable"
TABLES = "pandas.DataFrame", "pandas.Series", "pandas.Index", "datasets.Dataset"
RECORD_PACKAGES = {"builtins", "collections", "argparse", "types", "omegaconf", "easydict", "yacs",
                   "ml_collections", "configparser"}
RANDOM_GENERATORS = ("random.Random", "numpy.RandomState", "numpy.Generator", "numpy.BitGenerator",
                     "torch.Generator")
SETTINGS = "argparse.Namespace", "types.SimpleNamespace", "pydantic.BaseModel"
LITERAL_ITEMS_MAX = 20
LITERAL_CHARACTERS_MAX = 1000


def package_of(kind: type) -> str:
    package = str(kind.__module__).partition(".")[0]
    return "lightning" if package == "pytorch_lightning" else package


@functools.lru_cache(4096)
def _cached_lineage(kind: Any) -> frozenset[str]:
    return frozenset(f"{package_of(base)}.{base.__name__}" for base in reflection.MRO(kind))


def lineage(value: object) -> frozenset[str]:
    """Returns the value's class and all its bases, each written as "package.Class"."""
    kind: Any = type(value)
    try:
        return _cached_lineage(kind)
    except TypeError:  # its metaclass refuses to be hashed
        return _cached_lineage.__wrapped__(kind)


def is_a(value: object, *classes: str) -> bool:
    """Returns whether the value is an instance of one of the classes, each written as "package.Class"."""
    return not lineage(value).isdisjoint(classes)


def rule_for(value: object) -> field_rules.FieldRule:
    """Returns what the libraries' adapters say about the value's fields."""
    return field_rules.find(lineage(value))


def is_from_library(value: object) -> bool:
    """Returns whether a library manages the value's fields, unlike those of a container or configuration."""
    package = package_of(type(value))
    return package != "reitos" and package not in RECORD_PACKAGES and not is_own(type(value))


def is_plain(value: Any) -> bool:
    """Returns whether the value is immutable, and its repr() describes all of it."""
    if is_scalar(value):
        return True
    if type(value) is tuple:
        return are_scalars(value)
    if reflection.is_a(value, (enum.Enum, pathlib.PurePath, int, float, str)):
        return True
    return is_a(value, "numpy.generic", "numpy.dtype", "torch.dtype", "torch.device", "torch.Size",
                "datetime.date", "datetime.timedelta", "decimal.Decimal", "fractions.Fraction")


def is_plain_key(key: Any) -> bool:
    """Returns whether a key equals its copy in a savepoint, which has its own copies of the user's classes."""
    if type(key) in (tuple, frozenset):
        return all(map(is_plain_key, key))
    return is_immutable(key) and not is_own(key if is_code(key) else type(key))


def is_number(value: object) -> bool:
    return type(value) is not bool and reflection.is_a(value, (int, float))


def holds_weights(value: object) -> bool:
    """Returns whether the value is a weight or leads to one, as a model, an optimizer or a trainer does."""
    return any(map(is_weight, reach.Traversal().visit(value)))


def is_iterator(value: object) -> bool:
    return hasattr(type(value), "__next__")


def name_of(value: Any) -> str:
    """Returns a name that is the same, in any process, for two values whose fields can be compared."""
    if is_a(value, "builtins.type", "builtins.function"):
        return f"{type(value).__name__} {value.__module__}.{value.__qualname__}"
    if is_a(value, "builtins.module"):
        return f"module {vars(value).get('__name__')}"
    if is_a(value, "builtins.method", "builtins.builtin_function_or_method", "builtins.generator"):
        return f"{type(value).__name__} {getattr(value, '__name__', '')}"
    if is_a(value, *PASSES):  # the class depends on the number of workers
        return "DataLoader iterator"
    if kind := rule_for(value).kind:
        return kind
    if type(value) is functools.partial:
        return f"partial {name_of(value.func)}"
    name = f"{type(value).__module__}.{type(value).__qualname__}"
    if reflection.is_a(value, containers.CLASSES) and (capacity := containers.of(value).capacity(value)):
        return f"{name} of {capacity}"
    return name


def is_scalar(value: object) -> bool:
    return id(type(value)) in SCALAR_IDS


def are_scalars(values: Iterable[object]) -> bool:
    return SCALAR_IDS.issuperset(map(id, map(type, values)))


def is_code(value: object) -> bool:
    return reflection.is_a(value, (type, types.FunctionType))


def is_immutable(value: Any) -> bool:
    """Returns whether only an assignment can change the value. Functions, classes and modules count too."""
    if type(value) in (tuple, frozenset):
        return all(map(is_immutable, value))
    if is_plain(value) or is_code(value):
        return True
    return is_a(value, "builtins.module", "builtins.builtin_function_or_method", "functools._lru_cache_wrapper")


def is_random_generator(value: object) -> bool:
    return is_a(value, *RANDOM_GENERATORS)


def has_only_attributes(value: object) -> bool:
    """Returns whether all of an object's state is in its attributes."""
    if reflection.is_a(value, (type, types.ModuleType)) or type(value) is object:
        return False
    return reflection.solid_base(type(value)) in (object, types.SimpleNamespace)


def is_settings(value: object) -> bool:
    """Returns whether a value's entries are independent, so that each can be merged by itself."""
    if reflection.is_a(value, dict):
        return True
    if not has_only_attributes(value) or is_a(value, *MODELS):
        return False
    return reflection.lookup(type(value), "__dataclass_fields__") is not None or is_a(value, *SETTINGS)


def is_same_kind(a: object, b: object) -> bool:
    """Returns whether two values have the same class. Each load makes its own copies of the notebook's."""
    return type(a) is type(b) or reflection.class_name(type(a)) == reflection.class_name(type(b))


def is_literal(value: Any) -> bool:
    """Returns whether repr() gives short source code for the value."""
    if type(value) is tuple:
        return len(value) <= LITERAL_ITEMS_MAX and all(map(is_literal, value))
    if type(value) in (str, bytes):
        return len(value) <= LITERAL_CHARACTERS_MAX
    if type(value) is float:
        return math.isfinite(value)
    if type(value) is int:
        return value.bit_length() <= LITERAL_CHARACTERS_MAX
    return value is None or type(value) is bool
