"""A daemon that shares GPUs of the CUDA test doubles, and notebooks that use them."""

import contextlib
import itertools
import json
import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from broker import Broker
from cuda_double import ML_PYTHON, CudaDouble
from daemon import BUILD, VENV, Daemon
from live_notebook import Notebook
from waiting import DEADLINE, wait_until

# A CUDA client that starts much faster than PyTorch.
CLIENT = '''
import ctypes as c

MIB = 1 << 20

def call(name, *args):
    if code := getattr(c.CDLL("libcuda.so.1"), name)(*args):
        raise RuntimeError(f"{name}: CUDA error {code}")

def count():
    call("cuInit", 0)
    call("cuDeviceGetCount", c.byref(n := c.c_int()))
    return n.value

def put(data, mib=1):
    """Returns the device address."""
    context, address = c.c_void_p(), c.c_uint64()
    call("cuInit", 0)
    call("cuDevicePrimaryCtxRetain", c.byref(context), 0)
    call("cuCtxSetCurrent", context)
    call("cuMemAlloc_v2", c.byref(address), c.c_size_t(mib * MIB))
    call("cuMemcpyHtoD_v2", address, data, c.c_size_t(len(data)))
    return address.value

def free(address):
    call("cuMemFree_v2", c.c_uint64(address))

def get(address, size=4):
    call("cuMemcpyDtoH_v2", data := c.create_string_buffer(size), c.c_uint64(address), c.c_size_t(size))
    return data.raw.decode()
'''


BROKER_OPTIONS = {"lend_policy", "lend_long", "lend_hold", "user_limit", "group_limit", "gpu_ignore_processes",
                  "lend_preempt", "gpu_exclusive", "gpu_idle_contexts",
                  "revoke_after", "unleased_timeout", "lend_max_loss",
                  "lend_savepoints"}


class GpuLab:
    """With `brokered`, a broker schedules the GPUs. Kernels take exclusive turns, so that one makes another
    wait, unless `shared` selects the product's default: sharing by memory."""

    open_hardware = None  # replaces CudaDouble under hardware/plugin.py

    def __init__(self, folder, gpus=1, torch=False, knobs=None, env=None, brokered=False, shared=False,
                 **options):
        self.shared, self.gpus = shared, gpus
        if not shared:
            options["gpu_exclusive"] = True
        self.folder, self.notebooks, self.numbers = folder, [], itertools.count()
        open_gpus = self.open_hardware or CudaDouble
        self.cuda = open_gpus(folder, gpus=gpus, **{"memory_mib": 128, **(knobs or {})})
        (folder / "cu.py").write_text(CLIENT + (f"MIB = {self.cuda.unit}\n" if self.open_hardware else ""))
        env = env or {}
        self.broker, self.daemons = None, []
        if brokered:
            policy = {name: options.pop(name) for name in BROKER_OPTIONS & options.keys()}
            self.broker = Broker(env=self.cuda.env, **policy).start()
            env["REITOS_BROKER"] = self.broker.socket
        self.options = dict(python=ML_PYTHON if torch else VENV / "bin/python", spares=0,
                            lend_gpus=options.pop("lend_gpus", not brokered),
                            preload="torch,torch._dynamo" if torch else "ctypes",
                            env={**self.cuda.env, "PYTHONPATH": str(folder), **env}, **options)
        self.daemon = self.add_daemon()

    def add_daemon(self, uid=None, **options):
        """With `uid`, the option `under` must switch to that user."""
        daemon = Daemon(**self.options, **options)
        self.daemons.append(daemon)
        if uid is not None:
            self.folder.chmod(0o755)
            if not self.open_hardware:
                (self.cuda.folder / "state").chmod(0o666)
            for path in (daemon.home, daemon.root, daemon.jupyter_data):
                os.chown(path, uid, uid)
        return daemon.start()

    def close(self):
        with contextlib.ExitStack() as stack:
            if self.open_hardware:
                stack.callback(self.cuda.close)
            for service in filter(None, [self.broker, *self.daemons]):
                stack.callback(service.close)

    def notebook(self, *cells, daemon=None):
        notebook = Notebook(daemon or self.daemon, f"n{next(self.numbers)}.ipynb")
        self.notebooks.append(notebook)
        for cell in ("import cu, os, time", *cells):
            notebook.run(cell, timeout=DEADLINE)
        return notebook

    def start(self, *args, **options):
        return subprocess.Popen([BUILD / "reitos", "--data", self.daemon.data, *args], env=self.daemon.env,
                                stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, **options)

    def text(self, *args):
        process = self.start(*args)
        out, err = process.communicate(timeout=DEADLINE)
        assert process.returncode == 0, err
        return out

    def json(self, *args):
        return json.loads(self.text(*args, "-o", "json"))

    def states(self):
        return sorted(loan["state"] for loan in self.json("devices")["loans"])

    def usage_entries(self):
        """The daemon's usage log."""
        return [json.loads(line) for path in sorted(Path(self.daemon.data, "usage").glob("*.jsonl"))
                for line in path.read_text().splitlines()]

    def tenants(self):
        """The residency of each kernel that has GPU memory."""
        return {row["kernel"]: row for row in self.json("devices")["tenants"]}

    def occupy(self, notebook, request="", mib=1, frees=False):
        """Starts a cell that keeps using the GPU. Returns the function that finishes it.

        If the memory is to be freed, the cell must do that: afterwards its kernel may be evicted.
        """
        flag = self.folder / f"{notebook.name}.busy"
        cell = notebook.c.execute_async(f"{request}p = cu.put(b'busy', {mib})\n"
                                        f"open({str(flag)!r}, 'w').close()\n"
                                        f"while os.path.exists({str(flag)!r}): cu.get(p); time.sleep(0.01)\n"
                                        f"print(cu.get(p))\nif {frees}: cu.free(p)")
        wait_until(flag.exists, "the cell to get the GPU")

        def finish():
            flag.unlink()
            result = notebook.collect(cell)
            assert result.text == "busy\n", result.messages
            return result
        return finish

    def stop_kernels(self):
        def stop(notebook):
            notebook.c.close()
            notebook.server.stop_kernel(notebook.kid)

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(stop, self.notebooks))
        self.notebooks.clear()


def await_notice(notebook, text):
    """Reads messages until a display contains `text`, and returns that display."""
    deadline = time.monotonic() + DEADLINE
    while text not in (shown := notebook.c.recv(DEADLINE)["content"].get("data", {}).get("text/plain", "")):
        assert time.monotonic() < deadline, f"no notice says {text!r}"
    return shown
