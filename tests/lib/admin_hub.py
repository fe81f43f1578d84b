"""The shared server of docs/administration/lab-server.md, for an operator's tasks. Needs root.

JupyterHub 5, PAM, three Unix users and two simulated GPUs. opal administers; only ada is in the class.
As a script, it serves tests/system/e2e/extended/dashboard-admin.test.mjs."""

import contextlib
import json
import subprocess
import sys

from accounts import Accounts
from broker import Broker
from daemon import BUILD
from jupyter_ws import Server
from real_hub import Hub, documented_config
from waiting import DEADLINE

NAMES = ("opal", "ada", "bob")
GROUPS = {"notebooks": NAMES, "operators": ["opal"], "class": ["ada"]}


class User:
    def __init__(self, host, name):
        self.name, self.home = name, host.accounts.home(name)
        host.hub.log_in(name)
        self.token = host.hub.api("POST", f"users/{name}/tokens").json()["token"]
        self.server = Server(host.hub.spawn(name), self.token)

    def open(self, name):
        """Returns the ID of the notebook's kernel and a connection to it."""
        path = f"secret-{name}.ipynb"
        if not (self.home / path).exists():
            empty = {"cells": [], "metadata": {}, "nbformat": 4, "nbformat_minor": 5}
            self.server.api("PUT", f"api/contents/{path}", {"type": "notebook", "content": empty}, 201)
        kernel = self.server.start_session(path)["kernel"]["id"]
        return kernel, self.server.connect(kernel)


class AdminHub:
    def __init__(self, stack):
        def own(resource):
            return stack.enter_context(contextlib.closing(resource))

        self.accounts = own(Accounts(*NAMES, groups=GROUPS, password="pass"))
        self.broker = own(Broker(under=self.accounts.as_root, simulated_devices=2, admin_group="operators",
                                 user_limit="gpu=2 gpu-hours=40/7d")).start()
        env = {"REITOS_BROKER": self.broker.socket, "REITOS_SPARES": "0", "REITOS_PRELOAD": "json"}
        config = documented_config("lab-server.md") + f"c.Spawner.environment.update({env})\n"
        self.hub = own(Hub(self.accounts.folder, config, self.accounts.as_root)).wait_ready()
        self.users = {name: User(self, name) for name in NAMES}

    def run(self, user, *words):
        prefix = self.accounts.as_root if user == "root" else self.accounts.as_user(user)
        env = {"PATH": "/usr/bin:/bin", "HOME": str(self.accounts.folder), "REITOS_BROKER": self.broker.socket}
        return subprocess.run([*prefix, BUILD / "reitos", *words], env=env, capture_output=True, text=True,
                              timeout=DEADLINE, check=False)

    def reitos(self, user, *words):
        result = self.run(user, *words)
        assert result.returncode == 0, result.stderr
        return result.stdout


if __name__ == "__main__":
    with contextlib.ExitStack() as resources:
        users = AdminHub(resources).users.values()
        servers = [{"name": u.name, "url": u.server.url, "token": u.token, "root": str(u.home)} for u in users]
        print(json.dumps(servers), flush=True)
        sys.stdin.read()
