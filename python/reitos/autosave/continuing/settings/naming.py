"""Names a field as the user would write it, and tells the user's fields from a library's bookkeeping.

A name never shows a library's private path. `optimizer._learning_rate` is named after its public property. A
field that has no public path is named after its holder's class, as in `LinearLR.start_factor in schedule`.
"""

from __future__ import annotations

from typing import Any

from reitos.autosave.continuing.comparing import fields, kinds
from reitos.autosave.continuing.comparing.fields import Place
from reitos.autosave.continuing.comparing.scopes import Frame
from reitos.autosave.continuing.settings import libraries, own_code
from reitos.autosave.continuing.settings.libraries import Role
from reitos.state.common import user_code
from reitos.state.common.reflection import MRO

# Configurations, partials and methods keep in these fields what their users reach directly.
TRANSPARENT = {"_content", "_val", "_sections", "keywords", "__self__", "__func__", "__wrapped__"}
DERIVED = {"total", "iterable"}  # of a progress bar
PLAIN_BASES = {"builtins", "abc", "typing", "types", "argparse"}  # their classes add no fields of their own


def is_library_frame(holder: object) -> bool:
    return type(holder) is Frame and holder.is_library


def is_library_field(place: Place) -> bool:
    """Returns whether a library, and not the user, has chosen the name of a variable or attribute."""
    how, name = place.key
    if how == fields.FIXED:
        return place.parent is not None and not kinds.is_a(place.holder, "builtins.generator")
    if how != fields.ATTRIBUTE:
        return is_library_frame(place.holder)
    if kinds.is_from_library(place.holder):
        return True
    kind: Any = type(place.holder)
    if not name.startswith("_") or name in own_code.attributes_assigned_by(kind):
        return False
    bases = [base for base in MRO(kind) if not user_code.is_own(base)]
    return not PLAIN_BASES.issuperset(map(kinds.package_of, bases))


def _is_transparent(place: Place) -> bool:
    how, name = place.key
    if how == fields.VARIABLE or not is_library_field(place):
        return False
    return name in TRANSPARENT or any(name in rules.transparent for rules in libraries.active())


def is_private(place: Place) -> bool:
    """Returns whether a library gives its users no way to name the field."""
    name = str(place.key[1])
    if is_library_frame(place.holder):
        code = place.holder.code
        parameters = code.co_varnames[place.holder.is_method:code.co_argcount]
        return code.co_name.startswith("_") or name not in parameters
    if not name.startswith("_") or not is_library_field(place) or _is_transparent(place):
        return False
    return not any(name in rules.public for rules in libraries.active())


def _is_derived(name: object) -> bool:
    return name in DERIVED or any(name in rules.derived for rules in libraries.active())


def _spell(places: list[Place]) -> str:
    name = ""
    is_attribute = False  # the user reaches this item as an attribute
    for each in places:
        how, key = each.key
        if how == fields.SOURCE:
            name = "the loop"
        elif how in (fields.ITEM, fields.NAMED_ITEM) and not (is_attribute and str(key).isidentifier()):
            name += f"[{key}]" if is_attribute or how == fields.NAMED_ITEM else f"[{key!r}]"
        elif how != fields.SCOPE and not _is_transparent(each):
            name += f".{str(key).lstrip('_')}" if is_library_field(each) else f".{key}"
        is_attribute = _is_transparent(each)
    return name.removeprefix(".").replace(".batch_sampler.batch_size", ".batch_size")


def name_of(place: Place) -> str:
    chain = place.chain()
    private = [index for index, each in enumerate(chain) if is_private(each)]
    attributes = [index for index, each in enumerate(chain)
                  if each.key[0] == fields.ATTRIBUTE and not _is_transparent(each)]
    if not private or not attributes:
        return _spell(chain)
    last = attributes[-1]
    name = f"{type(chain[last].holder).__name__.lstrip('_')}.{_spell(chain[last:])}"
    if public := _spell(chain[:private[0]]):
        return f"{name} in {public}"
    return name


def root_of(place: Place) -> str:
    """Returns the name of the variable that leads to the field."""
    return name_of(place.chain()[:2][-1])


def is_internal(place: Place) -> bool:
    """Returns whether the field is part of a library's bookkeeping."""
    if is_library_frame(place.holder):
        return is_private(place)
    for each in reversed(place.chain()):
        if each.key[0] != fields.ATTRIBUTE or _is_transparent(each):
            continue
        if libraries.has_role(each.holder, Role.CONSUMER) and _is_derived(place.key[1]):
            return True  # such as an item of an optimizer's group
        if not is_library_field(each):
            return False
        if libraries.has_role(each.holder, Role.BOOKKEEPING):
            return True
        return is_private(each) or _is_derived(each.key[1])
    return False
