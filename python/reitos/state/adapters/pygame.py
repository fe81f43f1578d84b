"""pygame and pygame-ce, with which Gymnasium's environments render.

A surface is rebuilt from its constructor's arguments, its pixels and its settings for drawing. One whose pixels
belong to a window or are shared with an array is refused. Stored states name the functions that restore.
"""

from __future__ import annotations

import importlib
import sys
from typing import Any

from reitos.adapters import Unsaveable
from reitos.state.objects import native_buffers
from reitos.state.objects.built_in import BuiltIn
from reitos.wording.stored_reasons import stored_reason

adapter = BuiltIn("pygame", tested="2.5")
adapter.from_buffer("pygame.mask.Mask", lambda mask: (mask.get_size(),))

SUBSYSTEMS = "pygame.display", "pygame.font"  # drawing needs them, and starting them opens no window


def _read_arguments(surface: Any) -> tuple[Any, ...]:
    masks = surface.get_masks()
    flags = sys.modules["pygame"].SRCALPHA if masks[3] else 0
    return surface.get_size(), flags, surface.get_bitsize(), masks


def _read_settings(surface: Any) -> dict[str, Any]:
    """Returns the arguments of the surface's set_NAME() methods, in the order in which they must be called."""
    settings: dict[str, Any] = {}
    if surface.get_bitsize() == 8:
        settings["palette"] = [tuple(color) for color in surface.get_palette()]
    settings["colorkey"] = surface.get_colorkey()
    settings["alpha"] = surface.get_alpha() if surface.get_blendmode() else None
    settings["clip"] = tuple(surface.get_clip())
    return settings


@adapter.exact_reducer("pygame.surface.Surface", "pygame.Surface")
def reduce_surface(surface: Any) -> tuple[Any, ...]:
    pygame = sys.modules["pygame"]
    if surface is pygame.display.get_surface():
        raise Unsaveable(stored_reason("unsaved-window"))
    settings = _read_settings(surface)
    if (parent := surface.get_parent()) is not None:
        return restore_subsurface, (parent, surface.get_offset(), surface.get_size(), settings)
    if surface.get_locked() or surface.get_flags() & pygame.PREALLOC:
        raise Unsaveable(stored_reason("unsaved-shared-pixels"))
    rebuild, parts, _ = native_buffers.reduce(_read_arguments, surface, "get_buffer")
    return rebuild, parts, (surface.get_masks(), settings), None, None, finish_surface


@adapter.exact_reducer("pygame.time.Clock")
def reduce_clock(clock: Any) -> tuple[Any, ...]:
    """Saves a clock as a new one. It only holds how long this process took for its last frames."""
    return type(clock), ()


def _with_settings(surface: Any, settings: dict[str, Any]) -> Any:
    for name, value in settings.items():
        if _read_settings(surface)[name] != value:
            getattr(surface, f"set_{name}")(value)
    if _read_settings(surface) != settings:
        raise ValueError("the surface does not accept its former settings")
    return surface


def finish_surface(surface: Any, state: tuple[tuple[int, ...], dict[str, Any]]) -> None:
    masks, settings = state
    if surface.get_masks() != masks:
        raise ValueError("the surface has another pixel format than before")
    _with_settings(surface, settings)


def restore_subsurface(parent: Any, offset: tuple[int, int], size: tuple[int, int],
                       settings: dict[str, Any]) -> Any:
    return _with_settings(parent.subsurface(offset, size), settings)


def restore_subsystems(names: tuple[str, ...] | None) -> None:
    for name in names or ():
        importlib.import_module(name).init()


@adapter.library_state("subsystems", restore_subsystems)
def started_subsystems() -> tuple[str, ...] | None:
    return tuple(name for name in SUBSYSTEMS if name in sys.modules and sys.modules[name].get_init()) or None
