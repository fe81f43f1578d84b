"""Protecting an existing kernel name, and keeping its notebooks portable."""

import json
import os
import subprocess
from contextlib import closing

import pytest
from cli import PYTHON, code
from daemon import Daemon
from jupyter_ws import Server
from stock_jupyter import TEST_PYTHON, ServerNotebook, StockServer, install_plain_kernel, kill_kernel
from waiting import DEADLINE, wait_until

STREAM = {"output_type": "stream", "name": "stdout", "text": ["mine"]}
NOTICE = {"output_type": "display_data", "data": {"text/plain": ["Restored"]},
          "metadata": {"reitos": {"notice": "info"}}}


def save(server, user):
    user.notebook("saved.ipynb", code("x", id="a", outputs=[NOTICE, STREAM], execution_count=1))
    model = {"type": "notebook", "content": user.read("saved.ipynb")}
    server.api("PUT", "api/contents/saved.ipynb", model, expect=200)
    return user.read("saved.ipynb")["cells"][0]["outputs"]


def test_jupyter_server_protects_python3(user):
    user.env["STEPS"] = "a"
    install_plain_kernel(user, env={"STEPS": "${STEPS}b"}, language="Python")
    user.notebook("a.ipynb")
    server = StockServer(user)
    with closing(ServerNotebook(server, server.start_session("a.ipynb"))) as plain:
        server.api("POST", "reitos/protect/absent", expect=409)
        server.api("POST", "reitos/protect/python3", expect=200)
        assert server.api("GET", f"reitos/api/kernels/{plain.kid}/status").json()["unprotected"]
    spec = server.api("GET", "api/kernelspecs/python3").json()["spec"]
    assert spec["display_name"] == "Python 3"
    notebook = ServerNotebook(server, server.start_session("a.ipynb"))
    assert notebook.run("import os, sys; x = 1; print(sys.executable, os.environ['STEPS'])") == f"{PYTHON} ab"
    kill_kernel(user, notebook)
    assert notebook.run("print(x)") == "1"
    assert save(server, user) == [STREAM]


def test_the_setting_outlasts_the_kernelspec(user):
    user.env["STEPS"] = "a"
    file = install_plain_kernel(user, env={"STEPS": "${STEPS}b"})
    original = file.read_text()
    said = user("kernelspec", "protect").out
    assert str(file.parent) in said and "Not covered" in said and "another environment" in said
    file.write_text(original)  # as in another environment, or after an upgrade of ipykernel
    user.notebook("a.ipynb")
    user.notebook("b.ipynb")
    server = StockServer(user)
    notebook = ServerNotebook(server, server.start_session("a.ipynb"))
    assert notebook.run("import os, sys; x = 1; print(sys.executable, os.environ['STEPS'])") == f"{PYTHON} ab"
    kill_kernel(user, notebook)
    assert notebook.run("print(x)") == "1" and file.read_text() == original
    user("kernelspec", "unprotect")
    with closing(ServerNotebook(server, server.start_session("b.ipynb"))) as plain:
        assert server.api("GET", f"reitos/api/kernels/{plain.kid}/status").json()["unprotected"]


def test_plain_python_stays_the_interpreter_of_jupyter(user):
    """REITOS is in another environment, as under `uv run --with jupyterlab` or from the Debian package."""
    del user.env["REITOS_PYTHON"]
    [packages] = PYTHON.parents[1].glob("lib/*/site-packages")  # Jupyter's own lack ipykernel
    file = install_plain_kernel(user, argv=["python", "-m", "ipykernel_launcher", "-f", "{connection_file}"],
                                env={"PYTHONPATH": str(packages)})
    original = file.read_text()
    server = StockServer(user)

    def describe_kernel(name):
        user.notebook(name)
        with closing(ServerNotebook(server, server.start_session(name))) as notebook:
            return notebook.run("import sys; print(sys.executable, len(sys.argv))")

    plain = describe_kernel("plain.ipynb")
    assert plain == f"{TEST_PYTHON} 3"
    user("kernelspec", "protect")
    assert describe_kernel("by-kernelspec.ipynb") == plain
    file.write_text(original)
    assert describe_kernel("by-setting.ipynb") == plain


@pytest.mark.parametrize("text", ['{"display_name": null}', '{"argv": [1]}', "[]"])
def test_an_invalid_kernelspec_is_reported(user, text):
    file = install_plain_kernel(user)
    file.write_text(text)
    said = user("kernelspec", "protect", rc=1).err
    assert "kernel.json of python3 is not valid" in said and "Traceback" not in said
    assert file.read_text() == text


def test_unprotect_restores_the_kernelspec(user):
    file = install_plain_kernel(user)
    original, other_environment = file.read_text(), user.home / "linked.json"
    os.link(file, other_environment)
    for _ in range(2):
        user("kernelspec", "protect", "--no-check")
    assert "kernel-proxy" in file.read_text() and other_environment.read_text() == original
    user("kernelspec", "unprotect")
    assert file.read_text() == original and os.listdir(file.parent) == ["kernel.json"]


def test_unprotect_says_how_much_data_stays(user):
    install_plain_kernel(user)
    assert f"There is no saved data in {user.data}." in user("kernelspec", "unprotect").out
    pack = user.data / "store/packs/1"
    pack.parent.mkdir(parents=True)
    pack.write_bytes(os.urandom(3 << 20))
    os.link(pack, user.data / "linked")
    (user.data / "elsewhere").symlink_to(PYTHON.parents[1])
    user.env["REITOS_MIRROR"] = mirror = str(user.home / "mirror")
    said = user("kernelspec", "unprotect").out
    assert f"stays in {user.data} (3.0 MiB)" in said and f"The mirror {mirror} keeps" in said
    assert pack.exists()


def edit(file, change):
    spec = json.loads(file.read_text())
    change(spec)
    file.write_text(json.dumps(spec))


def customize(spec):
    spec["display_name"] = "Thesis"
    spec.setdefault("env", {})["DATA_ROOT"] = "datasets"
    spec.setdefault("metadata", {})["debugger"] = False
    spec["argv"] = ["/other/bin/python", *spec["argv"][1:], "--debug"]


@pytest.mark.parametrize("actions", [["unprotect"], ["protect --no-check", "unprotect"]], ids="-".join)
def test_edits_of_a_protected_kernelspec_are_kept(user, actions):
    file = install_plain_kernel(user, interrupt_mode="signal", metadata={"supported_encryption": "curve"})
    expected = json.loads(file.read_text())
    customize(expected)
    user("kernelspec", "protect", "--no-check")
    edit(file, customize)
    for action in actions:
        user("kernelspec", *action.split())
    assert json.loads(file.read_text()) == expected


@pytest.mark.parametrize("action", ["protect", "unprotect"])
def test_a_lost_original_command_is_reported(user, action):
    file = install_plain_kernel(user)
    user("kernelspec", "protect", "--no-check")
    edit(file, lambda spec: spec.update(metadata={"debugger": False}))
    edited = file.read_text()
    message = user("kernelspec", action, rc=1).err
    assert "set argv to that command" in message and "remove" not in message
    assert file.read_text() == edited


def test_reitosd_follows_edits_of_a_protected_kernelspec(user):
    file = install_plain_kernel(user)
    argv = json.loads(file.read_text())["argv"]
    user("kernelspec", "protect", "--no-check")
    edit(file, lambda spec: spec["env"].update(DATA_ROOT="datasets"))
    env = {"JUPYTER_PATH": str(file.parents[2])}
    with closing(Daemon(root=str(user.work), zygote=False, env=env)) as daemon:
        spec = Server(daemon.start().url, daemon.token).api("GET", "api/kernelspecs/python3").json()["spec"]
    assert (spec["argv"], spec["env"]) == (argv, {"DATA_ROOT": "datasets"})


@pytest.mark.parametrize("added", [None, "field", "file"])
def test_a_protected_copy_is_removed_only_if_unedited(user, added):
    file = install_plain_kernel(user)
    user("kernelspec", "protect", "--no-check")
    edit(file, lambda spec: spec["metadata"]["reitos_protection"].update(copy=True))
    user("kernelspec", "protect", "--no-check")
    if added == "field":
        edit(file, lambda spec: spec.update(display_name="Thesis"))
    elif added == "file":
        script, made_ns = file.with_name("setup.sh"), file.stat().st_ctime_ns
        wait_until(lambda: script.write_text("ml cuda") and script.stat().st_ctime_ns > made_ns, "a later time")
    for action in "protect --no-check", "unprotect":
        user("kernelspec", *action.split())
    assert file.exists() == bool(added)
    assert not added or "kernel-proxy" not in file.read_text()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to give a folder away")
def test_the_kernelspec_of_another_user_is_left_alone(user):
    file = install_plain_kernel(user)
    os.chown(file.parent, 65534, 65534)
    assert "Jupyter prefers it" in user("kernelspec", "protect", "--no-check", rc=1).err
    assert "kernel-proxy" not in file.read_text() and not (user.home / "jupyter/kernels/python3").exists()


def test_the_kernel_starts_after_reitos_is_uninstalled(user):
    file = install_plain_kernel(user, argv=["echo", "plain", "{connection_file}"])
    user("kernelspec", "protect", "--no-check")
    spec = json.loads(file.read_text())
    spec["metadata"]["reitos_protection"]["program"] = str(user.home / "uninstalled")
    file.write_text(json.dumps(spec))
    done = subprocess.run([*spec["argv"][:-1], "k.json"], capture_output=True, text=True, timeout=DEADLINE)
    assert done.stdout == "plain k.json\n" and "not saved" in done.stderr


@pytest.mark.parametrize("keep, outputs", [(False, [STREAM]), (True, [NOTICE, STREAM])])
def test_reitosd_saves_notices_only_on_request(user, keep, outputs):
    with closing(Daemon(root=str(user.work), zygote=False, keep_notices=keep)) as daemon:
        assert save(Server(daemon.start().url, daemon.token), user) == outputs
