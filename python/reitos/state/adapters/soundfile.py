"""soundfile. A file that is being read knows its name and position, so nothing is patched."""

from __future__ import annotations

import os
from typing import Any

from reitos.adapters import Unsaveable
from reitos.state.common.reflection import is_a
from reitos.state.objects import call_arguments
from reitos.state.objects.built_in import BuiltIn
from reitos.wording.stored_reasons import stored_reason

adapter = BuiltIn("soundfile", tested="0.14")
EXACT_SEEKS = "PCM_", "FLOAT", "DOUBLE", "ULAW", "ALAW"  # prefixes of subtypes; FLAC's are among them
RAW_OPTIONS = "samplerate", "channels", "subtype", "endian", "format"
OWN_ATTRIBUTES = "_file", "_info"


@adapter.exact_reducer("soundfile.SoundFile")
def reduce_file(file: Any) -> tuple[Any, ...]:
    if file.closed or file.mode != "r" or not is_a(file.name, (str, bytes, os.PathLike)):
        raise Unsaveable(stored_reason("unsaved-open-file"))
    if not file.seekable() or not file.subtype.startswith(EXACT_SEEKS):
        raise Unsaveable(stored_reason("unsaved-sound-subtype", subtype=file.subtype))
    call_arguments.require_open(os.fsdecode(file.name))
    options = {}
    if file.format == "RAW":
        options = {name: getattr(file, name) for name in RAW_OPTIONS}
    path = call_arguments.checked(call_arguments.freeze_input(file.name))
    attributes = {name: value for name, value in vars(file).items() if name not in OWN_ATTRIBUTES}
    return reopen, (type(file), path, options, file.tell(), attributes)


def reopen(cls: type, path: Any, options: dict[str, Any], position: int, attributes: dict[str, Any]) -> Any:
    file = cls(path, **options)
    file.seek(position)
    vars(file).update(attributes, _name=path)
    return file
