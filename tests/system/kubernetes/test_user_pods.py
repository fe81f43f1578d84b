"""The image and the documented values of the Hub, in a pod that has neither a GPU nor workers."""

import json
import os
import zipfile

from waiting import assert_holds

NO_WORKERS = {"REITOS_WORKERS": ""}


def write_wheel(folder):
    path = folder / "greeting-1-py3-none-any.whl"
    with zipfile.ZipFile(path, "w") as wheel:
        wheel.writestr("greeting.py", "class Greeting:\n    text = 'hello'\n")
        wheel.writestr("greeting-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: greeting\nVersion: 1\n")
        wheel.writestr("greeting-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr("greeting-1.dist-info/RECORD", "")
    return path.name


def test_variables_and_packages_outlast_a_crash_and_a_cull(kube, hub):
    # With Kubernetes' default policy, the kubelet sets the group of every file at each start.
    ada = hub.add_user("ada", access="ReadWriteOnce", env=NO_WORKERS, pod_security_context={}).start()
    spec = json.dumps(kube.get("pod", ada.pod)["spec"])
    assert "REITOS_BROKER" not in spec and "secretName" not in spec
    for name in "same.csv", "edited.csv":
        (ada.home / name).write_text("1,2")
    book = ada.open("a.ipynb")
    book.run(f"%pip install --no-index {write_wheel(ada.home)}")
    book.run("import greeting, os, pathlib\nkept = greeting.Greeting()\n"
             "rows = pathlib.Path('same.csv').read_text() + pathlib.Path('edited.csv').read_text()")
    book.run("import reitos\nassert reitos.savepoint(wait=120)")
    assert book.start("os.kill(os.getpid(), 9)").finish().status == "error"
    assert book.run("print(kept.text, os.getuid())").text == "hello 1000\n"

    ada.stop()
    (ada.home / "edited.csv").write_text("1,2,3")
    before = os.stat(ada.home / "same.csv").st_ctime_ns
    book = ada.start().open("a.ipynb")
    assert os.stat(ada.home / "same.csv").st_ctime_ns != before
    assert book.run("print(kept.text, rows)").text == "hello 1,21,2\n"
    assert "edited.csv" in book.shown and "same.csv" not in book.shown


def test_saving_stays_within_the_pods_ephemeral_storage(hub):
    ada = hub.add_user("ada", env=NO_WORKERS, extra_resource_limits={"ephemeral-storage": "100Mi"}).start()
    book = ada.open("a.ipynb")
    book.run("import os\nlarge = os.urandom(120 << 20)")
    hub.kube.wait(lambda: book.run("pass") and "not saved" in book.shown.lower(), "a notice")
    print(book.shown)
    assert int(ada.exec("du", "-smc", "/var/tmp", "/tmp").split()[-2]) < 100
    assert_holds(lambda: not book.error, "the kubelet does not evict the pod", 25)
    book.run("size = len(large) >> 20\ndel large")
    ada.stop()
    assert ada.start().open("a.ipynb").run("size").value == "120"


def test_a_data_loaders_workers_have_enough_shared_memory(hub):
    book = hub.add_user("ada", env=NO_WORKERS).start().open("a.ipynb")
    assert book.run("""
import torch
loader = torch.utils.data.DataLoader([torch.ones(3, 224, 224)] * 256, batch_size=64, num_workers=2)
sum(batch.nbytes for batch in list(loader)) >> 20""").value == "147"
