"""Jupyter Server lists one Python kernel once python3 is protected, and both names keep working."""

import json
from contextlib import closing

import pytest
from cli import BUILD, REPO
from stock_jupyter import KERNEL, StockServer, install_plain_kernel, kill_kernel


def list_kernels(server):
    return set(server.api("GET", "api/kernelspecs", expect=200).json()["kernelspecs"])


def write_kernel(folder, text):
    folder.mkdir(parents=True)
    (folder / "kernel.json").write_text(text)
    return folder / "kernel.json"


@pytest.fixture
def kernels(user):
    """The kernelspecs' folder of an environment that has the wheel."""
    folder = install_plain_kernel(user).parents[1]
    template = (REPO / "packaging/kernel.json.in").read_text()
    write_kernel(folder / KERNEL, template.replace("@COMMAND@", json.dumps(str(BUILD / "reitos"))))
    return folder


def test_the_list_follows_protection(user, kernels):
    original = (kernels / "python3/kernel.json").read_text()
    server = StockServer(user)
    assert list_kernels(server) == {"python3", KERNEL}
    user("kernelspec", "protect", "--no-check")
    assert list_kernels(server) == {"python3"}
    (kernels / "python3/kernel.json").write_text(original)  # the setting still protects it
    assert list_kernels(server) == {"python3"}
    server.api("GET", f"api/kernelspecs/{KERNEL}", expect=200)
    with closing(server.open("a.ipynb")) as notebook:
        notebook.run("x = 1")
        kill_kernel(user, notebook)
        assert notebook.run("print(x)") == "1"
    user("kernelspec", "unprotect")
    assert list_kernels(server) == {"python3", KERNEL}


def test_a_kernel_that_notebooks_need_stays_listed(user, kernels):
    plain, packaged = (kernels / "python3/kernel.json").read_text(), kernels / KERNEL / "kernel.json"
    user("kernelspec", "protect", "--no-check")
    server = StockServer(user)
    other = write_kernel(kernels / "thesis", plain)
    assert list_kernels(server) == {"python3", "thesis", KERNEL}
    other.write_text(plain.replace('"language": "python"', '"language": "R"'))
    assert list_kernels(server) == {"python3", "thesis"}
    packaged.write_text(packaged.read_text().replace('"@python"', '"@python", "--data", "elsewhere"'))
    assert KERNEL in list_kernels(server)


def test_the_default_kernel_stays_listed(user, kernels):
    user("kernelspec", "protect", "--no-check")
    server = StockServer(user, options=[f"--MappingKernelManager.default_kernel_name={KERNEL}"])
    assert list_kernels(server) == {"python3", KERNEL}
