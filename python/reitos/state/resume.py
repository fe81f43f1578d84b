"""For `reitos run --resume`: a fresh kernel goes on where another one of its notebook stood."""

from reitos.state import kernel


def resume(version):
    """Takes over a version: names, In[], Out[], the count of cells, the state of the process."""
    keeper = kernel.keeper
    if keeper is None:
        raise RuntimeError("no state is kept in this kernel: see its stderr.log")
    answer, _ = keeper.load_version(version, keeper.shell, changes=keeper.changes)
    keeper.stand_at(answer["version"])
    keeper.cells.count = keeper.shell.execution_count
