"""Decides whether a value is a weight. It goes by the value's class, and imports no library.

A *weight* is a tensor that its library updates in place when it trains:

| Value                                                  | Is a weight | Is trainable        |
| PyTorch's Parameter, or a subclass                     | Always      | Unless it is frozen |
| Another tensor that requires a gradient, and is a leaf | Always      | Always              |
| Keras's Variable, with any back end                    | Always      | Unless it is frozen |

A frozen weight still belongs to its model, so the plan treats it as any other. The witness reads only a few
weights, and wants trainable ones: those of a frozen backbone would crowd them out.

JAX and NumPy have no such classes. Only the running loop shows which of their arrays it trains
(autosave/checking/witness/training.py).
"""

from __future__ import annotations

import sys
from typing import Any

from reitos.state.common.reflection import is_a


def _find_class(module: str, name: str) -> Any:
    """Returns the class, or an empty tuple of classes if the program has not imported it."""
    return getattr(sys.modules.get(module), name, ())


def is_keras_variable(value: object) -> bool:
    return is_a(value, _find_class("keras.src.backend", "Variable"))


def is_parameter_class(kind: Any) -> bool:
    """Returns whether `kind` is PyTorch's Parameter or a subclass. It may be any object."""
    return is_a(kind, type) and issubclass(kind, _find_class("torch.nn", "Parameter"))


def is_trainable(value: Any) -> bool:
    """Returns whether the value is a weight that is not frozen."""
    if is_keras_variable(value):
        return bool(value.trainable)
    return is_a(value, _find_class("torch", "Tensor")) and value.requires_grad and value.is_leaf


def is_weight(value: object) -> bool:
    return is_parameter_class(type(value)) or is_keras_variable(value) or is_trainable(value)
