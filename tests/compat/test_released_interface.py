"""The flags, commands, routes, JSON fields, magics, Python API and C symbols of 0.1.0 still work."""

from pathlib import Path

from daemon import BUILD, REPO, VENV
from interface import DAEMON_OPTIONS, probe_interface


def test_nothing_is_lost(daemon_factory):
    released = set((Path(__file__).parent / "0.1.0/interface.txt").read_text().splitlines())
    current = probe_interface(REPO, BUILD, daemon_factory(python=VENV / "bin/python", **DAEMON_OPTIONS))
    lost = sorted(released - current)
    assert not lost, "true of 0.1.0, but not of this build:\n" + "\n".join(lost)
