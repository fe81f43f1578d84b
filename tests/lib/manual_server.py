"""The server, home folder and prerequisites of someone who follows a page of the manual."""

import getpass
import re
import shutil
import subprocess
from pathlib import Path

import tuning_env
from broker import Broker
from cuda_double import ML_PYTHON, CudaDouble
from daemon import BUILD, VENV, Daemon, flags, free_port
from model_cache import CACHE_VARIABLES
from simulated_sleep import ENVIRONMENT, INTERVAL_VARIABLE

SAVE_RANDOM_GPT2 = """
import sys, transformers
transformers.GPT2LMHeadModel(transformers.GPT2Config()).save_pretrained(sys.argv[1])
"""


class ManualServer(Daemon):
    """Its port, token and folders are in the environment, so that a page's commands run as written."""

    def __init__(self):
        super().__init__(env={**ENVIRONMENT, "REITOS_PRELOAD": "json", "XDG_CONFIG_HOME": None})
        self.command_line, self.broker = "reitosd", None
        self.data = f"{self.home}/.local/share/reitos"
        self.env.update(REITOS_LISTEN=self.listen, REITOS_TOKEN=self.token, REITOS_SPARES="0",
                        XDG_DATA_HOME=f"{self.home}/.local/share", TMPDIR=f"{self.home}/tmp",
                        PATH=f"{BUILD}:{VENV}/bin:{self.env['PATH']}")
        Path(self.env["TMPDIR"]).mkdir()
        self.own_names = {"/tmp/": f"{self.home}/tmp/", "8888": str(self.port), "6006": str(free_port()),
                          "TOKEN": self.token, "ada": getpass.getuser()}

    def localize(self, text):
        """Replaces the page's temporary folder, ports, token and user with the test's."""
        pattern = r"/tmp/|\b(8888|6006|TOKEN|(?<!/home/)ada)\b"
        return re.sub(pattern, lambda found: self.own_names[found[0]], text)

    def hide_home(self, text):
        return text.replace(self.root, "/home/ada").replace(self.home, "/home/ada")

    def command(self):
        return ["bash", "-c", " ".join(["exec", self.command_line, *flags(self.options)])]

    def start_broker(self, command_line):
        self.broker = Broker(env=self.env, under=["bash", "-c", f"exec {command_line}"])  # ignores later words
        self.broker.start()

    def close(self):
        try:
            if self.broker:
                self.broker.close()
        finally:
            super().close()

    def provide_broker(self):
        self.broker = Broker(simulated_devices=2, user_limit="gpu=1 gpu-hours=40/7d").start()
        self.env["REITOS_BROKER"] = self.broker.socket

    def provide_short_interval(self):
        self.env[INTERVAL_VARIABLE] = "10"

    def provide_pytorch(self):
        self.env["REITOS_PYTHON"] = str(ML_PYTHON)

    def provide_optuna(self):
        self.env["REITOS_PYTHON"] = str(tuning_env.PYTHON)

    def provide_gpu(self):
        self.provide_pytorch()
        merged = self.env | CudaDouble(self.home).env
        self.env = {name: value for name, value in merged.items() if value is not None}

    def provide_gpt2(self):
        """In Hugging Face's cache, with random weights."""
        self.provide_pytorch()
        for name in *CACHE_VARIABLES, "HF_HOME":
            self.env.pop(name, None)
        self.env["HF_HUB_OFFLINE"] = "1"
        model, revision = Path(self.home, ".cache/huggingface/hub/models--openai-community--gpt2"), "0" * 40
        (model / "refs").mkdir(parents=True)
        (model / "refs/main").write_text(revision)
        subprocess.run([ML_PYTHON, "-c", SAVE_RANDOM_GPT2, model / "snapshots" / revision], env=self.env,
                       check=True)

    def provide_kernelspec(self):
        """A copy, so that the page does not edit the one that other tests use."""
        self.env["JUPYTER_PATH"] = folder = f"{self.home}/reitos-env/share/jupyter"
        shutil.copytree(VENV / "share/jupyter/kernels/python3", f"{folder}/kernels/python3")

    def provide_solver(self):
        Path(self.root, "build").symlink_to(VENV.parent)
