"""Forks ipykernels: one process per Python environment, with what kernels import imported already.

Run as a script by the shim, in any Python environment with ipykernel, which it leaves untouched:
nothing is installed or written, and this package need not be importable there. Descriptor 3 is a
SOCK_SEQPACKET socket, one JSON object per packet; launch/fork_server.py describes
the messages. Ends when the socket closes. Never prints to stdout.

A forked kernel has to agree with one started by `python -m ipykernel_launcher -f FILE`:
 - Modules of the preload list are taken out of sys.modules and given back, as they are, by a
   finder on their first import (launch/stash.py). Thread counts of BLAS and OpenMP are then set from
   the environment as it is at that time.
 - Where the kernel's environment would have made the interpreter start differently, nothing is
   forked; a spare that is given such an environment becomes a plainly started kernel by exec.
 - Session, signals, descriptors, argv, sys.path and random generators are those of a new process.
What still differs: one entry in sys.meta_path, gc.get_freeze_count(), IPython's history (in
memory, unless a file is configured), the command line in /proc; where BLAS is told to use one
thread, some versions of OpenBLAS keep others that sleep.

`PYTHON zygote.py --kernel ARGUMENTS` is that kernel, started plainly: in place of
`PYTHON -m ipykernel_launcher ARGUMENTS`, of which its state can be kept.
`--early-kernel` is like `--kernel`, but for a kernel that would have been forked if the zygote were ready.

State: where the environment has REITOS_STATE, the package of this file's folder is put in place as
`reitos` and attached to the shell before the kernel serves (docs/internals/formats.md, "State channel").

Words of --preload that begin with "-X" are options of the interpreter, not modules.
Syntax of Python 3.8.
"""

import importlib.util
import os
import signal
import sys

FOLDER = os.path.dirname(os.path.abspath(__file__))


def load_launch(*names):
    """Returns reitos.launch with these modules, without loading `reitos` or leaving them in sys.modules."""
    spec = importlib.util.spec_from_file_location("reitos.launch", os.path.join(FOLDER, "launch/__init__.py"))
    launch = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    for name in names:
        importlib.import_module("." + name, spec.name)
    for name in [n for n in sys.modules if n.startswith(spec.name)]:
        del sys.modules[name]
    return launch


def words(flag):
    args = sys.argv[1:]
    text = args[args.index(flag) + 1] if flag in args[:-1] else ""
    return [w for w in text.split(",") if w]


def leave_script_folder():
    """sys.path as `python -m` has it, without the working directory, which ipykernel adds."""
    if sys.path and os.path.realpath(sys.path[0] or ".") == os.path.realpath(FOLDER):
        del sys.path[0]


def run_zygote():
    """Each forked child continues here as a kernel."""
    launch = load_launch("fork_server", "forked", "preload", "variables")
    options, preload = words("--options"), words("--preload")
    wanted = [w for w in preload if w.startswith("-X")]
    if wanted and not options:
        modules = [w for w in preload if not w.startswith("-X")]
        launch.preload.restart(modules, wanted, [], launch.variables.given_environment())
    launch.fork_server.close_inherited()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    zygote = launch.preload.Zygote(preload, options, words("--skip"))
    server = launch.fork_server.ForkServer(zygote)
    server.prepare()
    launch.forked.make_kernel(zygote, server.serve()).start()


def main():
    leave_script_folder()
    mode, args = sys.argv[1:2], sys.argv[2:]
    if mode == ["--kernel"]:
        load_launch("spawned").spawned.make_plain_kernel(args).start()
    elif mode == ["--early-kernel"]:
        load_launch("spawned").spawned.make_early_kernel(args).start()
    else:
        run_zygote()


if __name__ == "__main__":
    main()
