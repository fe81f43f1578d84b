"""The code with which a cell continues."""

from __future__ import annotations

from reitos.autosave.constants import Constants
from reitos.autosave.position import Position, Resumption


class Corrections:
    def __init__(self, constants: Constants) -> None:
        self._constants = constants

    def resume(self, position: Position, redefined: dict[str, object]) -> Resumption:
        """Call it once the savepoint's variables are loaded. Changes no object, and raises NotResumable.

        redefined: by variable, the functions and classes that later cells put in the place of the savepoint's.
        """
        return Resumption(position, self._constants)

    def apply(self) -> list[str]:
        """Call it when nothing can be refused any more. Returns notices."""
        return []
