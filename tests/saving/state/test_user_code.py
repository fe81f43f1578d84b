"""What counts as the user's code, by path, module, frame and definition."""

import shutil
import textwrap

import pytest
from lib_state import BUILD, python

PRELUDE = """
import importlib, os, sys
from reitos.state.common import user_code
from reitos.state.common.user_code import Owner
"""


def check(code, folder):
    python("-c", PRELUDE + textwrap.dedent(code), cwd=folder)


def write(path, text=""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def test_owners_of_files(tmp_path):
    check("""
        standard = os.path.dirname(os.__file__)
        for path, owner in {
            "/home/ada/train.py": Owner.USER,
            "/home/ada/my-packages/train.py": Owner.USER,
            "/home/ada/lib/python/train.py": Owner.USER,
            "/tmp/ipykernel_7/123.py": Owner.USER,
            "<ipython-input-1-abc>": Owner.USER,
            standard + "-tools/train.py": Owner.USER,
            os.getcwd() + "/.venv/lib/python3.11/site-packages/torch/nn.py": Owner.LIBRARY,
            "site-packages/library.py": Owner.LIBRARY,
            "/usr/lib/python3/dist-packages/yaml/loader.py": Owner.LIBRARY,
            standard + "/site-packages/numpy/core.py": Owner.LIBRARY,
            os.__file__: Owner.PYTHON,
            "<frozen importlib._bootstrap>": Owner.PYTHON,
            user_code.__file__: Owner.REITOS,
        }.items():
            assert user_code.owner_of_file(path) is owner, path
    """, tmp_path)


def test_installed_reitos_is_no_library(tmp_path):
    site = tmp_path / "site-packages"
    shutil.copytree(BUILD / "python/reitos", site / "reitos")
    python("-c", f"import sys; sys.path.insert(0, {str(site)!r})" + PRELUDE + textwrap.dedent("""
        assert "/site-packages/" in user_code.__file__
        assert user_code.owner_of_module(user_code.__name__) is Owner.REITOS
        assert user_code.source_folder("reitos") is None
    """))


@pytest.mark.parametrize("folder, is_users", [("lib/python", True), ("my-packages", True),
                                              (".venv/site-packages", False)])
def test_callers_agree_on_a_module(tmp_path, folder, is_users):
    write(tmp_path / folder / "helpers.py", """
import sys
def frame(): return sys._getframe()
def generated(): return eval("sys._getframe()")
""")
    check(f"""
        from reitos.autosave.clocks import holders
        from reitos.autosave.frames import call_stack
        sys.path.append({str(tmp_path / folder)!r})
        import helpers
        answers = [user_code.is_users_module("helpers"), user_code.is_users_frame(helpers.frame()),
                   user_code.is_users_frame(helpers.generated()), holders.package_of("helpers") == holders.USER,
                   not call_stack.is_library(helpers.frame.__code__)]
        assert answers == [{is_users}] * 5, answers
    """, tmp_path)


def test_module_with_a_standard_name(tmp_path):
    write(tmp_path / "wave.py")
    check("""
        import json, wave
        assert user_code.is_users_module("wave") and user_code.is_beside("wave")
        assert not any(map(user_code.is_users_module, ["json", "sys", "missing", None]))
        assert user_code.source_folder("json") is None
    """, tmp_path)


def test_lazy_module_is_not_loaded(tmp_path):
    write(tmp_path / "lazy.py", "raise SystemExit('it was loaded')")
    check("""
        import importlib.util
        spec = importlib.util.find_spec("lazy")
        spec.loader = importlib.util.LazyLoader(spec.loader)
        sys.modules["lazy"] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules["lazy"])
        assert user_code.is_users_module("lazy")
    """, tmp_path)


def test_checkout_is_users_code_but_no_own_module(tmp_path):
    write(tmp_path / "toolkits/toolkit.py", "class Trainer: pass")
    write(tmp_path / "helpers.py", "class Model: pass")
    check("""
        from reitos.state.process import modules
        sys.path.append(os.path.abspath("toolkits"))
        user_code.note_start()
        import helpers, toolkit
        list(modules.variables())
        assert user_code.is_users_module("toolkit") and user_code.is_checkout("toolkit")
        assert not user_code.is_own(toolkit.Trainer)
        assert user_code.is_own(helpers.Model) and not user_code.is_checkout("helpers")
    """, tmp_path)


@pytest.mark.parametrize("main", ["__main__", "__mp_main__"])
def test_both_names_of_the_main_program(tmp_path, main):
    check(f"""
        from reitos.autosave.files import named_files
        from reitos.state.common.reflection import is_library_class
        from reitos.state.common import reach
        open("table.csv", "w").close()
        scope = {{"__name__": {main!r}}}
        exec("class Model: cache = []\\ndef load(path='table.csv'): pass", scope)
        Model, load = scope["Model"], scope["load"]
        assert user_code.is_own(Model) and user_code.is_own(load) and not is_library_class(Model)
        assert reach.find({{"model": Model()}}, {{id(Model.cache)}})
        assert named_files.find([load])[0] == {{os.path.abspath("table.csv")}}
    """, tmp_path)
