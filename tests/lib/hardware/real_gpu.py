"""CudaDouble's interface for real GPUs. A test that uses a part which hardware lacks is skipped at that point.

A real context is much larger than the double's. So that the same processes fit together, every "MiB" of a test
becomes `unit` bytes, the ratio of the two, and a ballast shrinks each card to the test's size.
"""

import os
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from cuda_double import MIB, CudaDouble

from hardware.cards import BALLAST_NAME

SAMPLE_S = 0.02
OUT_OF_MEMORY = 2
_open = []  # the newest decides the cards' size: a module's lab is idle while a test has its own


class RealGpu:
    environ = CudaDouble.environ

    def __init__(self, cards, folder, gpus=1, memory_mib=1024, context_mib=8, computes=True, **knobs):
        if not 0 < gpus <= len(cards):
            pytest.skip(f"needs {gpus} GPUs of one model")
        self._require_no_faults(knobs)
        self._cards, self._peaks = cards[:gpus], [0] * gpus
        wanted = cards[0].context_size // context_mib
        self.unit = min(wanted, *(card.capacity // memory_mib for card in self._cards)) // MIB * MIB
        self._size = memory_mib * self.unit
        if self.unit < 0.75 * wanted:
            pytest.skip(f"needs {memory_mib * wanted // MIB} MiB of free GPU memory")
        self._log, library = Path(folder, "checkpoints.log"), Path(folder, "checkpoint_log.so")
        self._log.touch()
        self._log.chmod(0o666)  # some tests run daemons as other users
        subprocess.run(["cc", "-D_GNU_SOURCE", "-Wall", "-shared", "-fPIC", "-o", library,
                        Path(__file__).with_name("checkpoint_log.c")], check=True)
        self.env = {"CUDA_VISIBLE_DEVICES": ",".join(card.uuid for card in self._cards),
                    "REITOS_GPU_IGNORE_PROCESSES": BALLAST_NAME, "LD_PRELOAD": os.environ.get("LD_PRELOAD", ""),
                    "REITOS_GPU_EVICTION": "idle",  # as with the double's instant hand-overs
                    "LD_AUDIT": str(library), "CHECKPOINT_LOG": str(self._log)}
        self._shrink_cards()
        self.set(**knobs)
        self._closed, self._pool = threading.Event(), ThreadPoolExecutor(1)
        self._sampling = self._pool.submit(self._sample)
        _open.append(self)

    def __getattr__(self, name):
        if name.startswith("_") or not (hasattr(CudaDouble, name) or name == "folder"):
            raise AttributeError(name)
        pytest.skip(f"needs the doubles: {name}")

    def close(self):
        self._closed.set()
        self._pool.shutdown()
        _open.remove(self)
        self.set(foreign_mib={})
        if _open:
            _open[-1]._shrink_cards()
        self._sampling.result()

    def _shrink_cards(self):
        for card in self._cards:
            card.withhold("excess", card.capacity - self._size)

    def _sample(self):
        while not self._closed.wait(SAMPLE_S) and threading.main_thread().is_alive():
            if _open[-1:] == [self]:
                for gpu, card in enumerate(self._cards):
                    self._peaks[gpu] = max(self._peaks[gpu], len(card.processes()))

    @staticmethod
    def _require_no_faults(knobs):
        if faults := [name for name, value in knobs.items() if name != "foreign_mib" and value is not None]:
            pytest.skip(f"injects faults: {', '.join(faults)}")

    def set(self, **knobs):
        self._require_no_faults(knobs)
        for gpu, card in enumerate(self._cards if "foreign_mib" in knobs else []):
            card.withhold("foreign", knobs["foreign_mib"].get(gpu, 0) * self.unit)

    def uuid(self, gpu=0):
        return self._cards[gpu].uuid

    def _usage(self, gpu):
        if not self._cards[gpu].lists_processes:
            pytest.skip("NVML does not list this container's processes")
        return self._cards[gpu].processes()

    def processes(self, gpu=0):
        return sorted(self._usage(gpu))

    def used(self, gpu=0):
        return sum(self._usage(gpu).values())

    def peak_processes(self, gpu=0):
        """Sampled, so it can miss a short overlap."""
        if gpu >= len(self._cards):
            return 0
        return max(self._peaks[gpu], len(self._usage(gpu)))

    def state(self, pid):
        return self._cards[0].state(pid)

    def _results(self, step):
        lines = map(str.split, self._log.read_text().lower().splitlines())
        return [int(result) for name, result in lines if name == step]

    def attempts(self, step):
        if step not in ("lock", "checkpoint", "restore", "unlock"):
            pytest.skip(f"needs the doubles: attempts({step})")
        return len(self._results(step))

    def checkpoints(self):
        return self._results("checkpoint").count(0)

    def restores(self):
        return self._results("restore").count(0)

    def failed_restores(self):
        return self._results("restore").count(OUT_OF_MEMORY)
