"""Secrets from the stores of Colab and Kaggle. Both modules are doubles, because they need their services."""

import pytest
from plain_kernel import LOAD, Machine

COLAB = "def get(key):\n    return f'c0lab-s3cret-{key}'\n"
KAGGLE = "class UserSecretsClient:\n    def get_secret(self, label):\n        return f'kaggl3-s3cret-{label}'\n"
IMPORTS = """from types import SimpleNamespace as Client
from google.colab import userdata
from google.colab.userdata import get
from kaggle_secrets import UserSecretsClient
"""
READS = """token = userdata.get("a")
key: str = UserSecretsClient().get_secret("b").strip()
headers = {"Authorization": f"Bearer {get('c')}"}
client = Client(api_key=userdata.get("d"))
first, score = get("e"), 0.93
"""
NAMES = "token", "key", "headers", "client", "first", "later", "score"
RESTORED = f"print([name for name in {NAMES} if name in globals()])"


@pytest.fixture
def machine(tmp_path_factory, tmp_path):
    site = tmp_path / "site-packages"
    (site / "google/colab").mkdir(parents=True)
    (site / "google/colab/userdata.py").write_text(COLAB)
    (site / "kaggle_secrets.py").write_text(KAGGLE)
    made = Machine(tmp_path_factory.mktemp("m"))  # short, for sockets
    made.env["PYTHONPATH"] += f":{site}"
    made.env |= {"REITOS_MIRROR": str(tmp_path / "mirror"), "REITOS_NOTEBOOK": "named"}
    yield made
    made.close()


@pytest.mark.parametrize("cells", [(LOAD, IMPORTS + READS), (IMPORTS + READS + LOAD,)], ids=["after", "before"])
def test_secrets_return_only_where_they_are_read_again(machine, cells):
    kernel = machine.start()
    shown = "".join(map(kernel.run, cells)) + kernel.save("later = get('f')")
    assert "may be saved with it" not in shown
    machine.replace()

    kernel = machine.start()
    kernel.run(LOAD)
    kernel.run("__import__('importlib').import_module('google.colab.userdata').get('a');")
    kernel.run("%reitos resume")
    assert kernel.run(RESTORED).endswith("['token', 'score']")
    kernel.run("userdata.get('d');")
    assert "c0lab-s3cret-d" in kernel.run("print(client.api_key)")


def test_earlier_secret_that_cannot_be_found_is_reported(machine):
    kernel = machine.start()
    kernel.run(IMPORTS + "hidden = slice(userdata.get('a'))")
    assert "may be saved with it: hidden." in kernel.run(LOAD)
