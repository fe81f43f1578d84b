"""A short run of tests/soak: `make soak` is the long one."""

import sys

from daemon import REPO

sys.path.insert(0, str(REPO / "tests/soak"))

from soak import Soak  # noqa: E402


def test_random_kills():
    s = Soak(seed=3)
    try:
        s.play(kills=15, daemon_kills=4)
        assert (s.daemon_kills, s.kills >= 15) == (4, True)
        s.finish(samples=4)
    finally:
        s.close()
