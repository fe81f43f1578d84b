"""The memory of reopened tabs with saved state, beside that of empty kernels.

    scripts/bench.sh reopened_tabs [TABS] [--strings COUNT]
"""
import argparse
import time

from figures import format_machine
from servers import MIB, Reitos, machine, pss

from live_notebook import Notebook  # isort: skip - servers puts tests/lib on the path

SETTLE_S = 8  # for anything that loads in the background


def open_tabs(server, count, create):
    """Returns the tabs, and the MiB (PSS) of their kernels, the daemon and the shim."""
    tabs = [Notebook(server, f"{n}.ipynb", create=create) for n in range(count)]
    for tab in tabs:
        tab.run("pass", store_history=False)  # an editor's probe, which waits for the kernel
    time.sleep(SETTLE_S)
    return tabs, pss([*(tab.model()["pid"] for tab in tabs), *server.server_pids()]) / MIB


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n\n")[0])
    parser.add_argument("tabs", type=int, nargs="?", default=10)
    parser.add_argument("--strings", type=int, default=80_000, help="of 1,800 characters, in each notebook")
    args = parser.parse_args()
    host, server = machine(), Reitos(spares=0)
    try:
        tabs, empty = open_tabs(server.start(), args.tabs, create=True)
        for tab in tabs:
            tab.run(f"texts = [f'{{n:08}} ' * 200 for n in range({args.strings})]")
            tab.calm(compared=False)
        assert server.stop(120) == 0
        tabs, reopened = open_tabs(server.start(), args.tabs, create=False)
        for tab in tabs:
            assert tab.text("print(len(texts))") == str(args.strings)
            tab.server.stop_kernel(tab.kid)
        print(f"{args.tabs} empty kernels: {empty:.0f} MiB; reopened with saved state: {reopened:.0f} MiB; "
              f"ratio {reopened / empty:.2f}")
        print(format_machine(host, host["command"]))
    finally:
        server.close()


if __name__ == "__main__":
    main()
