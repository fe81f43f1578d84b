"""Recognizes recurrent layers whose dropout draws from a state that no savepoint holds.

PyTorch keeps one cuDNN dropout state for each GPU in a static variable (get_dropout_state() in
cudnn/RNN.cpp). It seeds that state from the GPU's generator at its first use, and again after the generator
was set. A restored process therefore gets other masks. The extra draw also shifts all later random numbers,
so a layer counts even if `num_layers` is 1 and it drops nothing.
"""

from __future__ import annotations

import sys
from typing import Any

from reitos.state.common.reflection import MRO, class_name

MODULE = "torch.nn.modules.rnn"
LAYER_NAMES = frozenset({"RNN", "LSTM", "GRU"})

_has_seen_layer = False


def is_layer(cls: type) -> bool:
    return any(class_name(base) == (MODULE, "RNNBase") for base in MRO(cls))


def is_optimizer(cls: type) -> bool:
    return any(class_name(base) == ("torch.optim.optimizer", "Optimizer") for base in MRO(cls))


def is_cudnn_in_use() -> bool:
    cudnn = sys.modules.get("torch.backends.cudnn")
    if cudnn is None:
        return False
    return bool(cudnn.enabled and sys.modules["torch.cuda"].is_initialized())


def check_layer(layer: Any) -> bool:
    """Returns whether the layer uses cuDNN's dropout state in training, and remembers that one does."""
    global _has_seen_layer
    if not layer.dropout:
        return False
    if not any(weight.is_cuda for weight in layer.parameters()):
        return False
    _has_seen_layer = True
    return True


def may_be_seeded() -> bool:
    """Returns whether this process has had such a layer. The state outlives it, and serves the next one."""
    return _has_seen_layer
