"""The shared server of docs/administration/lab-server.md.

Three Unix users, PAM, JupyterHub 5, a broker, and PyTorch on the CUDA doubles."""

import contextlib
import itertools
import json
import re
import subprocess
from pathlib import Path

import pytest
from accounts import Accounts, needs_root
from broker import Broker
from cuda_double import ML_PYTHON, CudaDouble
from daemon import BUILD, REPO
from jupyter_ws import Result, Server
from real_hub import Hub, documented_config
from waiting import DEADLINE, code_waiting_for, scaled, wait_until

pytestmark = [needs_root, pytest.mark.extended]
NAMES = ("ada", "bob", "cyd")
# The doubles copy data but compute nothing, so the addition runs on the CPU.
STEP = "weights = (weights.cpu() + 1).cuda(); print(int(weights.cpu()[0]))\n"


class User:
    def __init__(self, hub, accounts, name):
        self.name, self.uid, self.home = name, accounts.uids[name], accounts.home(name)
        self.prefix, self.notebook = accounts.as_user(name), f"secret-of-{name}.ipynb"
        self.data = self.home / ".local/share/reitos"
        self.browser = hub.log_in(name)
        self.server = Server(hub.spawn(name), hub.api("POST", f"users/{name}/tokens").json()["token"])
        empty = {"cells": [], "metadata": {}, "nbformat": 4, "nbformat_minor": 5}
        self.server.api("PUT", f"api/contents/{self.notebook}", {"type": "notebook", "content": empty}, 201)
        self.kernel = self.server.start_session(self.notebook)["kernel"]["id"]
        self.channels = self.server.connect(self.kernel)

    def run(self, code):
        result = self.channels.execute(code, timeout=scaled(180))
        assert result.status == "ok", [message["content"] for message in result.messages]
        return result

    def shell(self, *command):
        return subprocess.run(
            [*self.prefix, *command],
            env={"PATH": f"{BUILD}:/usr/bin:/bin"},
            capture_output=True,
            text=True,
            errors="replace",
            timeout=DEADLINE,
            check=False,
        )


class Host:
    def __init__(self, stack):
        def own(resource):
            return stack.enter_context(contextlib.closing(resource))

        accounts = own(Accounts(*NAMES, groups={"notebooks": NAMES}, password="pass"))
        self.cuda = CudaDouble(accounts.folder, memory_mib=128)
        (self.cuda.folder / "state").chmod(0o666)  # like /dev/nvidia0
        policy = accounts.folder / "reitos.ini"
        manual = (REPO / "docs/administration/lab-server.md").read_text()
        policy.write_text(
            re.search(r"(?s)\n## Quotas\n.*?```ini\n(.*?)```", manual)[1]
            + "gpu-exclusive = on\n"  # the users' data would otherwise fit on the GPU together
        )
        env = {name: value for name, value in self.cuda.env.items() if value}
        self.broker = own(Broker(env=env, under=accounts.as_root, config=policy)).start()
        env |= {"REITOS_BROKER": self.broker.socket, "REITOS_SPARES": "0", "REITOS_PRELOAD": "torch"}
        config = documented_config("lab-server.md", ML_PYTHON) + f"c.Spawner.environment.update({env})\n"
        hub = own(Hub(accounts.folder, config, accounts.as_root)).wait_ready()
        self.users = [User(hub, accounts, name) for name in NAMES]
        for user in self.users:
            user.run("import os, torch; weights = torch.full([1000], os.getuid()).cuda()")

    def gpu_owners(self):
        return [Path(f"/proc/{pid}").stat().st_uid for pid in self.cuda.processes()]


@pytest.fixture(scope="module")
def host():
    with contextlib.ExitStack() as stack:
        yield Host(stack)


def test_waiting_users_see_the_holder_but_no_notebook_names(host):
    holder, *others = host.users
    cells = [holder.channels.execute_async(STEP + "open('busy', 'w').close()\n" + code_waiting_for("finish"))]
    wait_until((holder.home / "busy").exists, "the first user to get the GPU")
    cells += [user.channels.execute_async("%%reitos gpu=1\n" + STEP) for user in others]
    wait_until(lambda: host.broker.states().count("waits") == 2, "the other users to queue")
    assert host.gpu_owners() == [holder.uid]
    seen = {}
    for user in host.users:
        reitos = ("--broker", host.broker.socket, "-o", "json")
        views = [
            user.shell("reitos", "devices", *reitos),
            user.shell("reitos", "usage", "--by", "notebook", *reitos),
            user.shell("ps", "eww", "-U", ",".join(NAMES)),
        ]
        assert [view.stderr for view in views if view.returncode] == []
        assert holder.name in views[0].stdout
        seen[user] = "".join(view.stdout for view in views)
        for path in ("reitos/api/devices", "reitos/api/overview", "api/sessions", "metrics"):
            seen[user] += user.server.api("GET", path, expect=200).text
    (holder.home / "finish").touch()
    for user, cell in zip(host.users, cells, strict=True):
        result = Result(user.channels.collect(cell, timeout=scaled(180)))
        assert result.status == "ok"
        assert set(re.findall(r"secret-of-(\w+)", seen[user] + json.dumps(result.messages))) == {user.name}
    assert host.cuda.peak_processes() == 1
    assert (
        subprocess.run(
            ["grep", "-rs", "secret-of", host.broker.folder], capture_output=True, check=False
        ).stdout
        == b""
    )


def test_files_state_and_servers_are_private(host):
    for user, owner in itertools.product(host.users, repeat=2):
        allowed = user is owner
        contents = f"{owner.server.url}api/contents/{owner.notebook}"
        assert user.server.http.get(contents).status_code == (200 if allowed else 403)
        user.browser.get(owner.server.url + "tree")  # tries the Hub's OAuth
        assert user.browser.get(contents).status_code == (200 if allowed else 403)
        assert (user.shell("cat", owner.home / owner.notebook).returncode == 0) == allowed
        owner.home.chmod(0o755)  # saved state must not depend on the home folder's mode
        for command in (
            ("ls", owner.data / "store"),
            ("cat", owner.data / "run/reitosd.json"),
            ("reitos", "--data", owner.data, "log", owner.home / owner.notebook),
        ):
            result = user.shell(*command)
            assert (result.returncode == 0) == allowed, result
        owner.home.chmod(0o700)


def test_tensorboard_is_proxied_only_for_its_owner(host):
    owner, other, _ = host.users
    result = owner.run(
        "import tempfile; tempfile.tempdir = os.environ['TMPDIR'] = os.getcwd()\n"
        "%load_ext tensorboard\n%tensorboard --logdir runs --port 0"
    )
    path = re.search(r"/user/ada/(proxy/\d+/)", json.dumps(result.messages))[1] + "data/environment"
    owner.browser.get(owner.server.url + "tree")
    response = owner.browser.get(owner.server.url + path, headers={"Sec-Fetch-Mode": "cors"})
    assert response.json()["data_location"] == "runs"
    assert "belongs to another user" in other.server.api("GET", path, expect=403).text
    # TensorBoard is still running, and must not keep its kernel on the GPU.
    for user in (owner, other):
        user.run(STEP)
        assert host.gpu_owners() == [user.uid]
    owner.run(
        "from tensorboard import manager\n"
        "for pid in [info.pid for info in manager.get_all()]: os.kill(pid, 15); os.waitpid(pid, 0)"
    )


@pytest.mark.parametrize("checkpoint", [None, "refuse"], ids=["driver checkpoint", "saved state"])
def test_users_alternate_on_one_gpu(host, checkpoint):
    host.cuda.set(checkpoint=checkpoint)
    for user in host.users:
        user.run("weights = torch.full([1000], os.getuid()).cuda()")
    for step, user in itertools.product((1, 2, 3), host.users):
        assert int(user.run("assert weights.is_cuda\n" + STEP).text) == user.uid + step
        assert host.gpu_owners() == [user.uid]
    assert host.cuda.peak_processes() == 1
    report = host.broker.run("usage", "--by", "user").stdout
    assert all(name in report for name in NAMES), report
