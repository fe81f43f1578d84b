"""A simulated machine with NVIDIA GPUs, backed by the test doubles in tests/lib/doubles."""

import ctypes
import functools
import mmap
import os
import subprocess
import sys
from pathlib import Path

REPO = Path(__file__).resolve().parents[2]
DOUBLES = REPO / "build" / "doubles"
TRACE = ".#trace"  # named like an editor's file, so that no undo takes it for the output of a cell
ML_PYTHON = REPO / "build" / "venv-ml" / "bin" / "python"
NVML_PACKAGES = REPO / "build" / "venv-nvml" / "lib" / f"python3.{sys.version_info.minor}" / "site-packages"
PRELOADED = ("libcudart.so.13", "libcublas_double.so", "libcudnn_double.so")
MIB = 1 << 20
GPUS_MAX = 8
STEPS = ("init", "context", "get_state", "lock", "checkpoint", "restore", "unlock")
FAULTS = {None: 0, "refuse": 801, "hang": -1, "fail": -2, "crash": -3}
STATES = ("running", "locked", "checkpointed", "failed")
SWITCHES = ("link_ms_per_gib", "checkpoint_api", "queries_block", "launch_ms", "corrupt_restore",
            "cuda_version", "handover_ms_per_gib", "time_slicing", "moves", "stale_bus_id", "clean_failures",
            "private_calls_block", "copy_ms_per_gib", "copy_error", "copies_before_error", "copy_fails_once")
MOVES = ("work", "ignored", "refused")
FUTEX_TID_MASK = 0x3FFFFFFF


def _integers(*names, count=None):
    return [(name, ctypes.c_int64 * count if count else ctypes.c_int64) for name in names]


class _Process(ctypes.Structure):
    _fields_ = (("owner", ctypes.c_uint32 * 16), *_integers("pid", "state", "fatal_error", "is_probe"),
                *_integers("used", "worked_ns", count=GPUS_MAX))


class _Machine(ctypes.Structure):
    """Mirrors tests/lib/doubles/machine.h."""

    _fields_ = (*_integers("gpus", "memory", "context_memory", *SWITCHES),
                *_integers("fault", "probe_fault", "delay_ms", count=len(STEPS)),
                *_integers("lost", "foreign", "busy_until_ns", count=GPUS_MAX),
                *_integers("attempts", count=len(STEPS)), *_integers("peak_processes", count=GPUS_MAX),
                *_integers("bytes_to_host", "bytes_to_device", "checkpoints", "restores", "copy_ns"),
                *_integers("moved", "failed_restores", "probes", "shortages"),
                ("processes", _Process * 256))


@functools.cache
def build_doubles():
    subprocess.run([REPO / "tests/lib/doubles/build.sh"], check=True)


@functools.cache
def build_operators():
    subprocess.run([REPO / "tests/lib/doubles/build_operators.sh"], check=True)


class CudaDouble:
    """Pass `env` to Daemon(env=), or `environ()` to subprocess. Each context takes `context_mib`.

    `driver` is the output of `build.sh driver`, which has no runtime for PyTorch.
    With `computes`, PyTorch's CUDA operators run their CPU kernels. Otherwise they leave memory as it is.
    """

    def __init__(self, folder, gpus=1, memory_mib=1024, context_mib=8, trace=False, driver=None,
                 computes=False, **knobs):
        assert 0 <= gpus <= GPUS_MAX and context_mib > 0
        if driver is None:
            build_doubles()
        self._libraries = driver or DOUBLES
        self.folder = Path(folder).resolve() / "cuda-double"
        self.folder.mkdir(parents=True)
        with open(self.folder / "state", "w+b") as file:
            file.truncate(ctypes.sizeof(_Machine))
            self._machine = _Machine.from_buffer(mmap.mmap(file.fileno(), 0))
        self._machine.gpus = gpus
        self._machine.memory = memory_mib * MIB
        self._machine.context_memory = context_mib * MIB
        self._nvml = {}
        (self.folder / "libnvidia-ml.so.1").symlink_to(self._libraries / "libnvidia-ml.so.1")
        (self.folder / TRACE).touch()
        self.env = {
            "CUDA_DOUBLE_STATE": str(self.folder / "state"),
            "CUDA_DOUBLE_TRACE": str(self.folder / TRACE) if trace else None,
            "NVML_DOUBLE": str(self.folder / "nvml"),
            "CUDA_VISIBLE_DEVICES": None,
            "LD_LIBRARY_PATH": str(self.folder),
            "LD_PRELOAD": None if driver else ":".join(str(DOUBLES / "preload" / name) for name in PRELOADED),
            "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0",
        }
        if computes:
            build_operators()
            # PyTorch would otherwise run some operators as Triton kernels.
            self.env.update(CUDA_DOUBLE_OPERATORS=str(DOUBLES / "operators.so"), TORCH_DISABLE_NATIVE_JIT="1")
        self.set(checkpoint_api=True, queries_block=True, cuda_version=13020, nvml={"gpus": gpus})
        self.set(**knobs)

    def environ(self, **extra):
        return {name: value for name, value in {**os.environ, **self.env, **extra}.items() if value is not None}

    def set(self, **knobs):
        """Changes knobs, also for running processes. STEP is one of STEPS.

        STEP=FAULT            None, a CUresult, "refuse" (801), "hang" (until the knob changes),
                              "fail" (leaves the state FAILED) or "crash" (kills the target)
        STEP_ms=N             the step takes N ms longer
        checkpoint_api=False  new processes find no such symbols; running ones get 801
        queries_block=False   device and context queries answer while locked or checkpointed
        launch_ms=N           a launch keeps the GPU busy; synchronisation and Lock wait for it
        link_ms_per_gib=N     every copy between host and device takes this long, real copying included
        corrupt_restore=True  Restore flips one bit of every allocation
        handover_ms_per_gib=N a checkpoint takes two thirds of this, and a restore one third
        copy_ms_per_gib=N     a synchronous copy, as for offloading, takes this much longer
        copy_error=N          such a copy fails with this CUresult
        copies_before_error=N so many such copies still succeed first
        copy_fails_once=True  the failure clears copy_error
        time_slicing=True     the launches of all processes on a GPU run one after another
        cuda_version=N        below 13010 (driver 590), a killed caller makes all replies late;
                              below 13000 (driver 580), processes cannot move
        moves="ignored"       Restore succeeds on the old GPU; with "refused" it rejects the pairs
        stale_bus_id=True     a moved process reports the PCI address of its first GPU
        clean_failures=True   managed or shared memory, and a restore without room, do no lasting harm
        private_calls_block=True  the runtime blocks in an export table while locked or checkpointed
        probe={STEP: FAULT}   faults of the helper's self-test, which STEP=FAULT does not affect
        foreign_mib={GPU: N}  memory that is in use by no listed process
        lost=[GPU, ...]       these GPUs have fallen off the bus
        nvml={"busy:0": 50}   knobs of tests/lib/doubles/nvml.c
        """
        for name, value in knobs.items():
            if name in STEPS:
                self._machine.fault[STEPS.index(name)] = FAULTS.get(value, value)
            elif name.removesuffix("_ms") in STEPS:
                self._machine.delay_ms[STEPS.index(name.removesuffix("_ms"))] = value
            elif name == "probe":
                self._machine.probe_fault[:] = [FAULTS.get(value.get(step), value.get(step)) for step in STEPS]
            elif name == "moves":
                self._machine.moves = MOVES.index(value)
            elif name == "foreign_mib":
                self._machine.foreign[:] = [value.get(gpu, 0) * MIB for gpu in range(GPUS_MAX)]
            elif name in SWITCHES:
                setattr(self._machine, name, value)
            elif name == "lost":
                self._machine.lost[:] = [gpu in value for gpu in range(GPUS_MAX)]
            elif name == "nvml":
                self._nvml.update(value)
                (self.folder / "new").write_text("".join(f"{k} {v}\n" for k, v in self._nvml.items()))
                (self.folder / "new").replace(self.folder / "nvml")
            else:
                raise TypeError(f"unknown knob: {name}")
        if "checkpoint_api" in knobs:
            variant = self._libraries if knobs["checkpoint_api"] else DOUBLES / "no-checkpoint"
            (self.folder / "new").symlink_to(variant / "libcuda.so.1")
            (self.folder / "new").replace(self.folder / "libcuda.so.1")

    def allow_containers(self):
        """Lets processes of any user and PID namespace use the GPUs. NVML then reports its caller's PIDs."""
        (self.folder / "state").chmod(0o666)
        (self.folder / "state.pids").touch()

    @staticmethod
    def uuid(gpu=0):
        return f"GPU-{gpu + 1}0000000-1111-2222-3333-444444444444"

    def _live_processes(self):
        return [p for p in self._machine.processes if p.owner[0] & FUTEX_TID_MASK and not p.is_probe]

    def processes(self, gpu=0):
        """The sorted pids that are resident on the GPU: they have a context and are not checkpointed."""
        return sorted(p.pid for p in self._live_processes() if p.used[gpu])

    def clients(self):
        """The GPUs on which each process that has called cuInit is resident, by pid."""
        return {p.pid: [gpu for gpu, used in enumerate(p.used) if used] for p in self._live_processes()}

    def peak_processes(self, gpu=0):
        """The most processes that were ever resident at once."""
        return self._machine.peak_processes[gpu]

    def used(self, gpu=0):
        """Bytes of device memory, contexts included."""
        return sum(p.used[gpu] for p in self._live_processes())

    def state(self, pid):
        """One of STATES, or None unless the process is alive and has called cuInit."""
        return next((STATES[p.state] for p in self._live_processes() if p.pid == pid), None)

    def poison(self, pid, error=710):
        """Invalidates the process's context for good. 710 is a device-side assert."""
        [process] = [p for p in self._live_processes() if p.pid == pid]
        process.fatal_error = error

    def attempts(self, step):
        """How often the step has started, including attempts that failed or still hang."""
        return self._machine.attempts[STEPS.index(step)]

    def bytes_to_host(self):
        """Bytes that applications copied from a device; checkpoints do not count."""
        return self._machine.bytes_to_host

    def bytes_to_device(self):
        return self._machine.bytes_to_device

    def checkpoints(self):
        return self._machine.checkpoints

    def restores(self):
        return self._machine.restores

    def moves(self):
        """Restores on another GPU."""
        return self._machine.moved

    def failed_restores(self):
        """Restores that found their GPU full or lost."""
        return self._machine.failed_restores

    def shortages(self):
        """Allocations, contexts and restores that needed more memory than was free."""
        return self._machine.shortages

    def probes(self):
        """Processes started by the helper's self-test, which count in no other figure."""
        return self._machine.probes

    def copy_seconds(self):
        """Time that checkpoints and restores took because of `handover_ms_per_gib`."""
        return self._machine.copy_ns / 1e9

    def calls(self, pid=None):
        """The names of the functions called so far. Needs trace=True."""
        assert self.env["CUDA_DOUBLE_TRACE"], "create the CudaDouble with trace=True"
        lines = map(str.split, (self.folder / TRACE).read_text().splitlines())
        return [name for caller, name in lines if pid in (None, int(caller))]
