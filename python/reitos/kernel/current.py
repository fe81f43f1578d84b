"""Holds the Keeper of this process, whichever host has created it. Importing this module loads no other."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from reitos.kernel.keeper import Keeper

keeper: Keeper | None = None  # None if the process saves no state
