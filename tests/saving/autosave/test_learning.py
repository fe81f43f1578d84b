"""A loop without an optimizer or a loss may still learn. One that only maps or adds up its items does not."""

import ast
import sys

import pytest
from daemon import BUILD

sys.path.insert(0, str(BUILD / "python"))

from reitos.autosave.frames import learning


@pytest.mark.parametrize("body, learns", [
    ("weight = 0.9 * weight + batches.get()", True),
    ("self.w -= rate * gradient(x)", True),
    ("q[state, action] += rate * (reward - q[state, action])", True),
    ("view, reward, ended, cut, _ = game.step(action)", True),
    ("mean = 0.9 * mean + 0.1 * best; best = search(mean)", True),
    ("q[state] = (1 - rate) * q[state] + rate * reward", True),
    ("y = predict(w, x); w -= rate * (1 - y) * x", True),
    ("ema = 0.9 * ema + 0.1 * x; print(ema)", False),
    ("ema = keep * ema + (1 - keep) * x", False),
    ("total += x * len(x)", False),
    ("left -= len(x)", False),
    ("image = load(x); image = image * 2; save(image)", False),
    ("x = x * 2", False),
    ("rows = concat([rows, f(x)])", False),
])
def test_only_a_loop_that_carries_state_learns(body, learns):
    [loop] = ast.parse(f"for x in items: {body}").body
    assert learning.is_shown_by(loop) is learns
