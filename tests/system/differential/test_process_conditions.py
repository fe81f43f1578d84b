"""The environment, imports and freed memory behave as on ipykernel."""

import subprocess

import pytest
from drivers import PYTHON, ReitosKernel, ReitosServer
from waiting import wait_until

SETTINGS = {
    "SORT_KEY": "customer_id",
    "AUTHOR": "Sales Team",
    "PARTITION_KEY": "2024-01-15",
    "PAD_TOKEN": "<|endoftext|>",
    "TOKEN_COLUMN": "token_text_2",
    "REGION": "ASIA_PACIFIC_1",
    "AUTH_URL": "https://example.org/login",
    "SECRET_NAME": "prod-db-2024",
    "MAX_TOKENS": "10000000",
}
TOKEN = "q7Zk2mXw9Lp4Rt8vB1"
LIBRARY = """
try:
    import optional_part
except ImportError:
    optional_part = None
IN_NOTEBOOK = hasattr(get_ipython(), "kernel")
_cache, models = {}, []
def add(value):
    _cache[1] = value
    models.append(value)
def clear():
    global _cache, models
    _cache, models = {}, []
"""


@pytest.fixture(scope="module")
def server():
    env = {**SETTINGS, "MAPS_KEY": TOKEN, "PYTHONHASHSEED": "4711"}
    server = ReitosServer(env=env, preload="preloaded,uses_shell", spares=0)
    for name in "preloaded", "plain_library":
        (server.libraries / f"{name}.py").write_text(LIBRARY)
    (server.libraries / "uses_shell.py").write_text("import IPython; SHELL = IPython.get_ipython()")
    with server:
        yield server


@pytest.fixture
def kernel(server, request):
    with ReitosKernel(server, request.node.name) as kernel:
        yield kernel


def run(kernel, *cells):
    for cell in cells:
        output = kernel.run(cell)
        assert not output.error, (cell, kernel.notices)
        kernel.settle()


def test_another_environment_changes_no_data(server, kernel):
    run(kernel, f"import os, plain_library; rows = ['=' + os.environ[name] for name in {[*SETTINGS]}]")
    assert not kernel.notices
    run(kernel, "client = {'key': 'Bearer ' + os.environ['MAPS_KEY'], 'rows': rows}", "copy = dict(client)")
    (warning,) = kernel.notices
    assert "not saved to disk: client." in warning.text
    server.env.update({**dict.fromkeys(SETTINGS, "2024-01-16"), "MAPS_KEY": TOKEN[::-1]})
    kernel.stop()
    run(kernel, f"assert rows == {['=' + value for value in SETTINGS.values()]} and 'client' not in dir()")
    assert "client" in kernel.notices[-1].text and "MAPS_KEY" in kernel.notices[-1].text
    run(kernel, "assert plain_library.IN_NOTEBOOK")


def test_broad_withholding_goes_by_the_name():
    env = {**SETTINGS, "REITOS_STATE_WITHHOLD": "broad"}
    with ReitosServer(env=env, preload="json", spares=0) as server, ReitosKernel(server, "broad") as kernel:
        run(kernel, "import os; rows = ['=' + os.environ['SORT_KEY']]", "pass")
        assert "not saved to disk: rows." in kernel.notices[0].text


def test_secrets_of_older_images_load_with_a_notice(kernel):
    run(kernel, "from reitos.state.process.secret_values import reveal, take_notes\n"
                "assert reveal('rows', False, False, 'a', ('0123', 'UNSET_KEY', 3)) == 'a***'\n"
                "assert 'rows' in take_notes()[0]")


def test_checkout_reverts_a_secret_environment_variable(kernel):
    run(kernel, "import os", "%reitos tag before", f"os.environ['NEW_TOKEN'] = 'a' + {TOKEN!r}.lower()",
        "%reitos tag after", "%reitos checkout before", "assert 'NEW_TOKEN' not in os.environ",
        "%reitos checkout after", f"assert os.environ['NEW_TOKEN'][1:] == {TOKEN!r}.lower()")


def test_freed_data_is_not_kept_alive(kernel):
    (kernel.folder / "helper.py").write_text("items = []")
    run(kernel, "import gc, sys, weakref, helper, plain_library\n"
                "class Data: pass\n"
                "def make():\n    global alive\n    data = Data(); alive = weakref.ref(data); return data\n"
                "def fail():\n    data = make(); raise MemoryError")
    freed = "gc.collect(); assert alive() is None"
    run(kernel, "try: fail()\nexcept MemoryError as e: vars(sys)['last_traceback'] = e.__traceback__",
        f"sys.last_traceback = None; {freed}")
    run(kernel, "def reset(): helper.items = []", "helper.items.append(make())", f"reset(); {freed}")
    run(kernel, "plain_library.add(make())", "plain_library.clear()", freed)
    run(kernel, "import preloaded; preloaded.add(make()); kept = preloaded.models", "preloaded.clear()",
        "assert kept == [alive()]", "del kept", freed)


def test_forked_kernel_has_the_conditions_of_a_plain_one(server):
    names = iter(range(1000))

    def open_forked():
        kernel = ReitosKernel(server, f"forked{next(names)}")
        kernel.run("pass")
        if kernel.model()["via"] != "spawn":
            return kernel
        kernel.close()
        return None

    expected = int(subprocess.check_output([PYTHON, "-c", "print(hash('x'))"], env={"PYTHONHASHSEED": "4711"}))
    with wait_until(open_forked, "the zygote") as kernel:
        run(kernel, f"import os; assert (hash('x'), os.environ['PYTHONHASHSEED']) == ({expected}, '4711')",
            "import sys; assert sys.meta_path[0].hidden['preloaded'].IN_NOTEBOOK",
            "import uses_shell; assert uses_shell.SHELL is get_ipython()")
        (server.libraries / "optional_part.py").touch()
        run(kernel, "import preloaded; assert preloaded.optional_part")


@pytest.mark.parametrize("module", ["statistics", "uuid"])  # only the first is watched
def test_loop_continues_with_a_library_that_needs_a_removed_name(server, kernel, module):
    (server.libraries / "outdated.py").write_text(f"from {module} import average\nclass Model: pass")
    kernel.run("import statistics, uuid; from autosave_cues import kill_if, save_if")
    assert kernel.run(f"""{module}.average = statistics.mean
import outdated
model, seen = outdated.Model(), []
for i in range(5):
    seen.append(i); save_if(i == 1); kill_if(i == 3)""").error
    assert not kernel.continue_cell().error
    assert kernel.run("type(model) is outdated.Model, outdated.average(seen)").text() == "(True, 2)\n"


def test_a_refusal_to_continue_is_an_error(kernel):
    assert kernel.continue_cell().error.startswith("UsageError")


def test_one_slow_save_does_not_end_savepoints(server, kernel):
    """A garbage collection or a busy host can delay any reducer."""
    (server.libraries / "delayed.py").write_text("""import time
class Model:
    delay = 1.1
    def __getstate__(self):
        time.sleep(self.delay)
        self.delay = 0
        return vars(self)
""")
    kernel.run("import delayed; from autosave_cues import kill_if, save_if")
    assert kernel.run("""model = delayed.Model(); model.steps = []
for i in range(8):
    print(i); model.steps.append(i); save_if(i in (1, 4), i); kill_if(i == 6)""").error
    output = kernel.continue_cell()
    assert (output.error, output.stdout.split()) == ("", ["5", "6", "7"])
    assert kernel.run("model.steps == [*range(8)]").text() == "True\n"


def test_patches_by_cells_that_share_a_save(kernel):
    kernel.run("import uuid")
    kernel.run("%reitos off")
    kernel.run("vars(uuid).setdefault('first', lambda: 1);")
    kernel.run("import unittest.mock; vars(unittest.mock).setdefault('second', lambda: 2);")
    kernel.run("%reitos on")
    kernel.run("pass")
    kernel.settle()
    kernel.kill()
    assert kernel.run("uuid.first(), unittest.mock.second()").text() == "(1, 2)\n"
