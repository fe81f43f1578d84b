"""Pillow."""

from __future__ import annotations

import io
from typing import TYPE_CHECKING, Any

from reitos.state.common.errors import Unsaveable
from reitos.state.common.reflection import class_name, find
from reitos.state.common.saved_as import AS_REDUCE, How, make
from reitos.state.objects import pillow_images
from reitos.state.objects.built_in import BuiltIn
from reitos.wording.stored_reasons import stored_reason

if TYPE_CHECKING:
    from reitos.state.objects.save import Handlers

adapter = BuiltIn("PIL", tested="13.0")

# Of an image: what its reducer tells, and what is of no use without the file.
PIXELS = {"_im", "im", "_mode", "_size", "info", "palette", "pyaccess", "map", "fp", "_fp", "png"}


@adapter.handler("PIL.Image.Image")
def image(save: Handlers, v: Any) -> How:
    if pillow_images.is_unread(v):
        if pillow_images.has_file(v) and find(*class_name(type(v))) is type(v):
            return AS_REDUCE, pillow_images.reduce_unread(v)
        return save.trimmed(save.attributes, v)
    if find(*class_name(type(v))) is not type(v):
        return AS_REDUCE, v.__reduce_ex__(4)
    made_of = image_parts(v)
    return make("image", made_of, save.left_out(v, made_of[2]))


def image_parts(v: Any) -> tuple[Any, ...]:
    """Arguments of make_image(), for one of PIL's: what its reducer tells, then either its other attributes, or
    the file that its several pictures are in, and which of them is shown."""
    file = getattr(v, "_fp", None) or getattr(v, "fp", None)
    if not hasattr(type(file), "read"):  # Pillow's marker for a closed file raises on every access
        file = None
    with pillow_images.kept_place(file):
        state = v.__getstate__()
        several = has_frames(v, file)
    if not several or file is None:
        return type(v), state, {n: x for n, x in vars(v).items() if n not in PIXELS}, None, 0
    if file.closed:
        raise Unsaveable(stored_reason("unsaved-closed-image"))
    return type(v), state, {}, file, v.tell()


def has_frames(v: Any, file: Any) -> Any:
    """Counting the frames of `v` itself would seek, which discards changes to its pixels."""
    if not hasattr(type(v), "n_frames") or "n_frames" in vars(v):
        return vars(v).get("n_frames", 1) > 1
    if "is_animated" in vars(v) or file is None or file.closed:
        return vars(v).get("is_animated", False)
    file.seek(0)
    return getattr(type(v)(file), "is_animated", False)


@adapter.reducer("PIL.ImageDraw.ImageDraw")
def reduce_drawing(v: Any) -> tuple[Any, ...]:
    """As a reducer would, for ImageDraw.Draw(image)."""
    state = {n: x for n, x in vars(v).items() if n not in ("im", "draw", "_image", "palette")}
    return type(v), (v._image, v.mode), state


@adapter.reducer("PIL.ImageFont.FreeTypeFont")
def reduce_font(v: Any) -> tuple[Any, ...]:
    """Its own reducer forgets that the file was read to its end."""
    function, args, state, *_ = v.__reduce_ex__(4)
    if "font_bytes" in vars(v):
        state = [io.BytesIO(v.font_bytes), *state[1:]]
    return function, args, state
