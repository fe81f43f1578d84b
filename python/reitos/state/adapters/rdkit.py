"""RDKit. Its own pickles omit properties and round coordinates, and most of its classes have none.

An atom, bond or conformer points into its molecule, and is saved as that molecule and an index. The pointer
dangles once the part is removed, so it is compared with the molecule's parts before it is followed.
"""

from __future__ import annotations

import ctypes
import importlib
import operator
import sys
import weakref
from collections.abc import Callable, Iterable
from typing import Any

from reitos.adapters import Unsaveable
from reitos.state.common.reflection import POINTER, class_name, is_a
from reitos.state.objects import call_arguments, call_journal, native_properties, pickling_code
from reitos.state.objects.built_in import BuiltIn
from reitos.wording.stored_reasons import stored_reason

adapter = BuiltIn("rdkit", tested="2026.9")
TOOLS = adapter.patch("RDKit's standardizers, parameter objects, canvases and FindMCS()",
                      "Records the calls that make and change these objects, which have no export.")
FILES = adapter.patch("RDKit's suppliers and writers", "Records a supplier's position, and what is closed.")
Reduced = tuple[Any, ...]

CHEM = "rdkit.Chem."
STANDARDIZE = CHEM + "MolStandardize.rdMolStandardize"
STANDARDIZERS = ("Uncharger", "Normalizer", "Reionizer", "LargestFragmentChooser", "FragmentRemover",
                 "MetalDisconnector", "TautomerEnumerator")
SUPPLIERS = "SDMolSupplier", "SmilesMolSupplier"
WRITERS = "SDWriter", "SmilesWriter", "PDBWriter"
DRAWING = CHEM + "Draw.rdMolDraw2D"
CANVASES = "MolDraw2DSVG", "MolDraw2DCairo"

_positions: weakref.WeakKeyDictionary[Any, int] = weakref.WeakKeyDictionary()  # of a supplier's next record
_closed: weakref.WeakSet[Any] = weakref.WeakSet()  # suppliers and writers

adapter.settings("rdkit.*.LogTo*", "rdkit.*.WrapLogs", "rdkit.*.updateAtomPalette")
adapter.vouch(*(f"rdkit.DataStructs.cDataStructs.{name}" for name in (
    "ExplicitBitVect", "SparseBitVect", "IntSparseIntVect", "UIntSparseIntVect", "LongSparseIntVect",
    "ULongSparseIntVect")), "rdkit.Geometry.rdGeometry.Point2D", "rdkit.Geometry.rdGeometry.Point3D",
    CHEM + "rdfiltercatalog.FilterCatalog")
adapter.reducer(CHEM + "rdmolfiles.SmilesParserParams", CHEM + "rdmolfiles.SmilesWriteParams",
                CHEM + "rdmolops.RemoveHsParameters", STANDARDIZE + ".CleanupParameters",
                )(native_properties.reduce_record)


def _everything() -> int:
    from rdkit.Chem import PropertyPickleOptions
    return int(PropertyPickleOptions.AllProps | PropertyPickleOptions.CoordsAsDouble)


@adapter.reducer(CHEM + "rdchem.Mol")
def reduce_molecule(molecule: Any) -> Reduced:
    from rdkit import Chem
    data = Chem.Mol.ToBinary(molecule, _everything())
    return make_molecule, (type(molecule), data), vars(molecule) or None, None, None, set_attributes


def make_molecule(cls: Any, data: bytes) -> Any:
    from rdkit import Chem
    molecule = cls.__new__(cls)  # without the constructor of a subclass
    if issubclass(cls, Chem.RWMol):
        Chem.RWMol.__init__(molecule, Chem.Mol(data))
    else:
        Chem.Mol.__init__(molecule, data)
    return molecule


def set_attributes(v: object, attributes: dict[str, Any]) -> None:
    vars(v).update(attributes)


@adapter.reducer(CHEM + "rdChemReactions.ChemicalReaction")
def reduce_reaction(reaction: Any) -> Reduced:
    state = reaction.IsInitialized(), native_properties.read(reaction.GetSubstructParams()), vars(reaction)
    return type(reaction), (reaction.ToBinary(_everything()),), state, None, None, finish_reaction


def finish_reaction(reaction: Any, state: tuple[bool, dict[str, Any], dict[str, Any]]) -> None:
    is_initialized, matching, attributes = state
    if is_initialized and not reaction.IsInitialized():
        reaction.Initialize(True)
    native_properties.assign(reaction.GetSubstructParams(), matching)
    set_attributes(reaction, attributes)


@adapter.reducer("Boost.Python.function")
def reduce_function(function: Any) -> str:
    """By name, as after `from rdkit.Chem import MolFromSmiles`."""
    return str(function.__name__)


@adapter.reducer("Boost.Python.enum")
def reduce_enumeration(value: Any) -> Reduced:
    """A pickle would lose the name."""
    return enumeration_member, (*_enumeration_path(type(value)), int(value))


@pickling_code.once_per_class
def _enumeration_path(cls: type) -> tuple[str, str]:
    """One that is defined in a class does not have that in its name."""
    module, name = class_name(cls)
    for outer, holder in vars(sys.modules[module]).items():
        if isinstance(holder, type) and vars(holder).get(name) is cls:
            return module, f"{outer}.{name}"
    return module, name


def enumeration_member(module: str, path: str, number: int) -> Any:
    cls = operator.attrgetter(path)(importlib.import_module(module))
    return cls.values.get(number, cls(number))


# ---- parts of another object ----


def _kept_alive_by(part: object) -> Any:
    """The object that `part` was taken from. Boost.Python has no interface for it, and GetOwningMol() gives a
    new wrapper."""
    for reference in weakref.getweakrefs(part):
        support = reference.__callback__
        if class_name(type(support)) == ("Boost.Python", "life_support"):
            assert type(support).__basicsize__ == object.__basicsize__ + POINTER
            return ctypes.py_object.from_address(id(support) + object.__basicsize__).value
    return None


def _owner(part: object, method: str) -> Any:
    """The nearest object that `part` was taken from and that has this method; None if there is none."""
    owner = _kept_alive_by(part)
    while owner is not None and not hasattr(owner, method):
        owner = _kept_alive_by(owner)
    return owner


def _address(part: object) -> int:
    """Of the C++ object. An instance's holder follows its weak references, and is (vtable, next, pointer)."""
    holder = ctypes.c_size_t.from_address(id(part) + type(part).__weakrefoffset__ + POINTER).value
    return ctypes.c_size_t.from_address(holder + 2 * POINTER).value


def _reduce_part(part: Any, method: str, places: Iterable[tuple[Any, ...]]) -> Reduced:
    """`places`: each is an owner, and the arguments with which its method may return the part."""
    address = _address(part)
    for owner, *arguments in places:
        if owner is not None and _address(take_part(owner, method, *arguments)) == address:
            return take_part, (owner, method, *arguments), vars(part) or None, None, None, set_attributes
    raise Unsaveable(stored_reason("unsaved-molecule-part", kind=type(part).__name__))


def take_part(owner: Any, method: str, *arguments: int) -> Any:
    return getattr(owner, method)(*arguments)


def _possible_molecules(part: object) -> list[Any]:
    """An atom's neighbours and a bond's ends do not refer to their molecule, which is then a variable."""
    from rdkit import Chem
    if (owner := _owner(part, "GetAtomWithIdx")) is not None:
        return [owner]
    return [v for v in list(vars(sys.modules["__main__"]).values()) if is_a(v, Chem.Mol)]


@adapter.reducer(CHEM + "rdchem.Atom", CHEM + "rdchem.Bond")
def reduce_atom_or_bond(part: Any) -> Reduced:
    from rdkit import Chem
    kind = "Atom" if isinstance(part, Chem.Atom) else "Bond"
    is_fixed = type(_owner(part, "GetAtomWithIdx")) is Chem.Mol  # nothing can have been removed
    first = part.GetIdx() if is_fixed else 0
    return _reduce_part(part, f"Get{kind}WithIdx", (
        (molecule, index) for molecule in _possible_molecules(part)
        for index in range(first, getattr(molecule, f"GetNum{kind}s")())))


@adapter.reducer(CHEM + "rdchem.Conformer")
def reduce_conformer(conformer: Any) -> Reduced:
    return _reduce_part(conformer, "GetConformer", (
        (molecule, c.GetId()) for molecule in _possible_molecules(conformer) for c in molecule.GetConformers()))


@adapter.reducer(CHEM + "rdchem.RingInfo")
def reduce_rings(rings: Any) -> Reduced:
    return _reduce_part(rings, "GetRingInfo", zip(_possible_molecules(rings)))


@adapter.reducer(CHEM + "rdFingerprintGenerator.FingerprintOptions")
def reduce_options(options: Any) -> Reduced:
    return _reduce_part(options, "GetOptions", [(_owner(options, "GetOptions"),)])


# ---- tools ----


@adapter.reducer(*(f"{CHEM}rdFingerprintGenerator.FingerprintGenerator{bits}" for bits in (32, 64)))
def reduce_generator(generator: Any) -> Reduced:
    if not hasattr(generator, "ToJSON"):
        raise Unsaveable(stored_reason("unsaved-fingerprint-generator"))
    return make_generator, (generator.ToJSON(),)


def make_generator(description: str) -> Any:
    from rdkit.Chem import rdFingerprintGenerator
    return rdFingerprintGenerator.FingerprintGeneratorFromJSON(description)


@adapter.on_import(STANDARDIZE)
def record_standardizers(module: Any) -> None:
    for name in STANDARDIZERS:
        call_journal.watch(TOOLS, module, name)


@adapter.on_import(CHEM + "rdDistGeom")
def record_embedding(module: Any) -> None:
    presets = "EmbedParameters", "ETKDG", "ETKDGv2", "ETKDGv3", "srETKDGv3", "ETDG", "KDG"
    call_journal.watch(TOOLS, module, "EmbedParameters", presets)


@adapter.on_import(CHEM + "rdfiltercatalog")
def record_filters(module: Any) -> None:
    call_journal.watch(TOOLS, module, "FilterCatalogParams", repeats="AddCatalog")


def reduce_common_substructure(result: Any) -> Reduced:
    if result.canceled:
        raise Unsaveable(stored_reason("unsaved-search-timed-out"))
    return *call_journal.reduce(result)[:2], (result.smartsString,), None, None, check_substructure


def check_substructure(result: Any, state: tuple[str]) -> None:
    if result.smartsString != state[0]:
        raise ValueError("FindMCS() now gives another result")


@adapter.on_import(CHEM + "rdFMCS")
def record_searches(module: Any) -> None:
    call_journal.watch(TOOLS, module, "MCSResult", ("FindMCS",), reducer=reduce_common_substructure)


# ---- drawings ----


def reduce_canvas(canvas: Any) -> Reduced:
    """Not everything that affects a drawing is recorded, so the calls are tried out."""
    _, (module, steps, _), _ = call_journal.reduce(canvas)
    arguments = module, steps, native_properties.read(canvas.drawOptions())
    if draw_again(*call_arguments.evaluated(arguments)).GetDrawingText() != canvas.GetDrawingText():
        raise Unsaveable(stored_reason("unsaved-drawing", kind=type(canvas).__name__))
    return draw_again, arguments


def draw_again(module: str, steps: list[call_journal.Step], options: dict[str, Any]) -> Any:
    canvas = call_journal.replay(module, steps[:1], {})
    native_properties.assign(canvas.drawOptions(), options)
    for name, args, named in steps[1:]:
        getattr(canvas, name)(*args, **named)
    return canvas


@adapter.reducer(DRAWING + ".MolDrawOptions")
def reduce_draw_options(options: Any) -> Reduced:
    return _reduce_part(options, "drawOptions", [(_owner(options, "drawOptions"),)])


@adapter.on_import(DRAWING)
def record_canvases(module: Any) -> None:
    for name in CANVASES:
        call_journal.watch(TOOLS, module, name, repeats="(Draw|Set|Clear|Finish|Tag|AddMolecule).*",
                           reducer=reduce_canvas)


# ---- files ----


def _original(file: Any) -> Any:
    """`with` and iter() return another wrapper of the same object."""
    while type(owner := _kept_alive_by(file)) is type(file):
        file = owner
    return file


def _after(cls: type, name: str, note: Callable[..., object]) -> None:
    """Calls `note` with the arguments of each call of the method that succeeds."""
    def hook(result: object, args: tuple[Any, ...], named: dict[str, Any], seconds: float) -> None:
        note(_original(args[0]), *args[1:], *named.values())

    call_journal.after(FILES, cls, name, hook, "always")


def _seek(supplier: Any, index: int = -1) -> None:
    _positions[supplier] = index + 1


def reduce_supplier(supplier: Any) -> Reduced:
    if is_closed(supplier):
        raise Unsaveable(stored_reason("unsaved-closed-supplier"))
    if _original(supplier) is not supplier:
        return take_part, (_original(supplier), "__enter__")
    state = _positions.get(supplier, 0), hasattr(supplier, "atEnd") and supplier.atEnd()
    return *call_journal.reduce(supplier)[:2], state, None, None, skip_records


def skip_records(supplier: Any, state: tuple[int, bool]) -> None:
    """Reading a record moves to the next. Once the last has been read, next() fails until a reset."""
    position, is_at_end = state
    if is_at_end:
        position = len(supplier)
    if position:
        supplier[position - 1]


@adapter.closed_test(*(f"{CHEM}rdmolfiles.{name}" for name in (*SUPPLIERS, *WRITERS)))
def is_closed(file: Any) -> bool:
    return _original(file) in _closed


def _is_supplied(function: str, position: object, value: object) -> bool:
    return function in SUPPLIERS and position in (0, "fileName", "data")


@adapter.on_import(CHEM + "rdmolfiles")
def record_files(module: Any) -> None:
    for name in SUPPLIERS:
        call_journal.watch(FILES, module, name, freeze=call_journal.with_inputs(_is_supplied),
                           reducer=reduce_supplier)
        cls = getattr(module, name)
        _after(cls, "__iter__", _seek)
        _after(cls, "reset", _seek)
        _after(cls, "__next__", lambda supplier: _seek(supplier, _positions.get(supplier, 0)))
        _after(cls, "__getitem__", lambda supplier, i: _seek(supplier, i if i >= 0 else len(supplier) + i))
    for cls in (getattr(module, name) for name in (*SUPPLIERS, *WRITERS)):
        for method in {"close", "__exit__"}.intersection(dir(cls)):
            _after(cls, method, lambda file, *_: _closed.add(file))
