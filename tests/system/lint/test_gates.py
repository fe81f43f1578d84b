"""Each gate of scripts/lint fails on a planted violation, and passes on the same tree without it."""
import shutil
import subprocess
from pathlib import Path

import pytest

REPO = Path(__file__).resolve().parents[3]
LONG = "".join(f"    n += {i};\n" for i in range(90))
BRANCHES = "".join(f"    if (n == {i})\n        n++;\n" for i in range(25))
HEADER = "/* A test header. */\n"


@pytest.fixture
def tree(tmp_path):
    """A small repository with the gates and one clean file of each kind."""
    shutil.copytree(REPO / "scripts", tmp_path / "scripts", ignore=shutil.ignore_patterns("node_modules"))
    shutil.copy(REPO / ".clang-format", tmp_path)
    (tmp_path / "scripts/lint/excused.txt").write_text("")
    write(tmp_path, "src/common/base/config/conf.h",
          HEADER + 'X(listen, "listen", STR, "", "", "")\n', fmt=False)
    write(tmp_path, "src/common/base/clean.c", '#include "base/config/conf.h"\n')
    write(tmp_path, "src/cli/commands/cli.c", 'const struct cli_command cli_ps = {"ps", "", "list"};\n')
    write(tmp_path, "docs/reference/configuration.md", "<!-- options begin -->\n<!-- options end -->\n")
    subprocess.run([tmp_path / "scripts/lint/config_docs.py", "--write"], cwd=tmp_path, check=True)
    write(tmp_path, "docs/reference/cli.md", "`reitos ps` lists kernels. [more](configuration.md)\n")
    write(tmp_path, "python/reitos/__init__.py", '__version__ = "1.0"\n')
    write(tmp_path, "docs/reference/openapi.yaml", "info:\n  version: 1.0\n")
    write(tmp_path, "web/labextension/package.json", '{\n  "version": "1.0"\n}\n')
    write(tmp_path, "CHANGELOG.md", "## 1.0\n")
    write(tmp_path, "CITATION.cff", "version: 1.0\n")
    write(tmp_path, ".gitignore", "/build\n")
    write(tmp_path, "tests/clean.py", "print(1)\n")
    subprocess.run(["git", "init", "-q"], cwd=tmp_path, check=True)
    return tmp_path


def write(tree, name, text, fmt=True):
    path = tree / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    if fmt and path.suffix in (".c", ".h"):
        shutil.copy(REPO / ".clang-format", path.parent.parent.parent)
        subprocess.run([REPO / "build/venv-format/bin/clang-format", "-i", str(path)], check=True)


def gate(tree, name):
    done = subprocess.run([tree / "scripts/lint" / name], cwd=tree, capture_output=True, text=True)
    return done.returncode, done.stdout + done.stderr


PLANTED = [
    ("format.sh", "src/common/base/ugly.c", "int  x ;\n", "ugly.c: not formatted"),
    ("timeouts.py", "tests/test_a.py", "run(command, timeout=30)\n", "test_a.py:1: a fixed timeout"),
    ("timeouts.py", "tests/lib/b.py", "process.wait(10)\n", "b.py:1: a fixed timeout"),
    ("timeouts.py", "tests/lib/c.py", "def f(a, timeout=5): pass\n", "c.py:1: a fixed timeout"),
    ("imports.py", "tests/test_a.py", "from test_a import x\n", "test_a.py:1: imports the test module test_a"),
    ("imports.py", "tests/test_b.py", "def f():\n    import unit.test_b\n", "test_b.py:2: imports the test"),
    ("layers.py", "src/common/base/up.c", '#include "gateway/core/gw.h"\n', "base may not include gateway"),
    ("layers.py", "src/common/wire/side.c", '#include "shim/execq.h"\n', "wire may not include shim"),
    ("layers.py", "src/kernels/shim/bare.c", '#include "execq.h"\n', "by its folder"),
    ("layers.py", "src/server/gateway/core/json.c", "#include <jansson.h>\n", "jansson.h> may be included"),
    ("layers.py", "src/server/gateway/core/gw.c", "#include <sqlite3.h>\n", "sqlite3.h> may be"),
    ("layers.py", "src/kernels/shim/z.c", "#include <zmq.h>\n", "zmq.h> may be included"),
    ("layers.py", "src/common/meta/etcd.c", "#include <curl/curl.h>\n", "curl.h> may be included"),
    ("layers.py", "src/server/gateway/core/db.c", "#include <sqlite3.h>\n", "sqlite3.h> may be included"),
    ("layers.py", "src/common/wire/sign.c", "#include <openssl/hmac.h>\n", "hmac.h> may be included"),
    ("layers.py", "src/other/x.c", "int x;\n", "src/other is not a known layer"),
    ("layers.py", "src/server/gateway/flat.c", "int x;\n", "src/server/gateway is not a known layer"),
    ("layers.py", "src/cli/core/sub/x.c", "int x;\n", "src/cli/core/sub is not a known layer"),
    ("layers.py", "src/server/gateway/notebooks/x.c", '#include "gateway/kernels/kernels.h"\n',
     "gateway/notebooks may not include"),
    ("layers.py", "src/server/gateway/kernels/x.c", '#include "cluster/cluster.h"\n',
     "gateway/kernels may not include"),
    ("layers.py", "src/cli/core/x.c", '#include "cli/commands/x.h"\n', "cli/core may not include"),
    ("layers.py", "programs/main_reitosd.c", '#include "shim/kernel.h"\n', "main_reitosd.c may not include"),
    ("layers.py", "src/server/http/x.c", '#include "base/../daemon/state.h"\n', "http may not include"),
    ("layers.py", "src/scheduling/gate/x.c", "#include <base/config/conf.h>\n", "gate may not include base"),
    ("layers.py", "src/server/gateway/kernels/x.h", '#include "node/rules.h"\n',
     "kernels may not include node"),
    ("layers.py", "src/cli/runner/x.c", '#include "repeat/commands/repeat.h"\n', "runner may not include"),
    ("layers.py", "src/scheduling/broker/x.h", '#include "pools/fabric/pool.h"\n', "broker may not include"),
    ("layers.py", "src/saving/base/x.c", "int x;\n", "src/saving/base is not a known layer"),
    ("layers.py", "src/scheduling/gate/x.c", "#include <uv.h>\n", "only libc"),
    ("layers.py", "tools/common/python/reitos/audit/x.py", "def f():\n    from reitos import magics\n",
     "audit may not import reitos.modules"),
    ("layers.py", "python/reitos/analysis/x.py", "from ..zygote import main\n", "analysis may not import"),
    ("layers.py", "python/reitos/other/x.py", "", "python/reitos/other is not a known layer"),
    ("banned.py", "src/common/base/a.c", "void f(char *d)\n{\n    strcpy(d, d);\n}\n", "strcpy() is banned"),
    ("banned.py", "src/common/wire/a.c", "long f(void)\n{\n    return time(0);\n}\n", "time() is banned"),
    ("size.py", "src/common/base/long.c", "int f(int n)\n{\n" + LONG + "    return n;\n}\n", "lines, at"),
    ("size.py", "src/common/base/knot.c", "int f(int n)\n{\n" + BRANCHES + "    return n;\n}\n",
     "complexity 26"),
    ("size.py", "src/common/base/big.c", "int x;\n" * 1001, "1001 lines"),
    ("size.py", "src/common/base/mute.h", "int x;\n", "does not begin with a comment"),
    ("size.py", "scripts/lint/excused.txt", "src/common/base/clean.c gone() reason\n", "does not exist"),
    ("config_docs.py", "src/common/base/config/conf.h", HEADER + 'X(a, "new-one", INT, "", "", "")\n',
     "options differ"),
    ("docs.py", "src/cli/commands/new.c", 'struct cli_command n = {\n    "new", ""};\n', "command reitos new"),
    ("docs.py", "src/server/gateway/core/new.c",
     'const struct route new_routes[] = {\n    {METHOD(PUT), "api/new/{}"'
     ", put, NULL, 0},\n};\n", "PUT /api/new/{} is missing"),
    ("docs.py", "docs/reference/openapi.yaml", "paths:\n  /api/old:\n    get:\n", "serves GET /api/old"),
    ("docs.py", "docs/x.md", "[gone](gone.md)\n", "leads nowhere"),
    ("docs.py", "docs/z.md", "`test_a.py::test_b` shows it\n", "no test test_a.py::test_b"),
    ("docs.py", "docs/y.md", "see {tree}/x\n", "private folder"),
    ("manual.py", "docs/long.md", "word " * 80_001, "and may have 80,000"),
    ("manual.py", "README.md", "word " * 801, "it has 801 words"),
    ("manual.py", "tests/named.py", "# See docs/gone.md.\n", "no page docs/gone.md"),
    ("plots.py", "docs/reference/measurements.md",
     "| Tool | Total overhead |\n|---|---|\n| dill | 2 s |\n\n![Time](../images/bench-state.svg)\n",
     "differs from its table"),
    ("version.py", "CHANGELOG.md", "## 0.9\n", "no section for 1.0"),
    ("version.py", "python/reitos/__init__.py", '__version__ = "1.1"\n', "json: the version is not 1.1"),
    ("python.sh", "tests/bad.py", "def f(:\n", "bad.py"),
]


ONE_PER_GATE = list({case[0]: case for case in PLANTED}.values())


@pytest.mark.parametrize("script,path,text,message",
                         [case if case in ONE_PER_GATE else pytest.param(*case, marks=pytest.mark.extended)
                          for case in PLANTED],
                         ids=[f"{p[0]}-{p[3][:24]}" for p in PLANTED])
def test_planted(tree, script, path, text, message):
    assert gate(tree, script) == (0, "")
    text = text.replace("{tree}", str(tree))
    write(tree, path, text, fmt=script != "format.sh" and "conf.h" not in path)
    status, output = gate(tree, script)
    assert status == 1, output
    assert message in output


def test_allowed_includes(tree):
    write(tree, "src/server/gateway/kernels/x.c",
          '#include "gateway/kernels/x.h"\n#include "gateway/core/gw.h"\n')
    write(tree, "src/cli/commands/x.c", '#include "gate/x.h"\n')
    write(tree, "src/scheduling/sched/policies/x.c", '#include "sched/sched.h"\n')
    assert gate(tree, "layers.py") == (0, "")


def test_allow_list_cannot_permit_a_cycle(tree):
    script = tree / "scripts/lint/layers.py"
    script.write_text(script.read_text().replace('"base": "', '"base": "store '))
    status, output = gate(tree, "layers.py")
    assert status == 1 and "base may not depend on store" in output


def test_allow_list_cannot_let_the_core_import_a_tool(tree):
    write(tree, "tools/pools/python/reitos/pool/__init__.py", "")
    script = tree / "scripts/lint/layers.py"
    script.write_text(script.read_text().replace('"state/daemon": "modules', '"state/daemon": "pool modules'))
    status, output = gate(tree, "layers.py")
    assert status == 1 and "may not depend on the tool pool" in output


@pytest.mark.parametrize(("target", "group"), [("pools/fabric", "tools"), ("store", "src/saving")])
def test_allow_list_cannot_override_the_groups(tree, target, group):
    script = tree / "scripts/lint/layers.py"
    script.write_text(script.read_text().replace('"sched": "base"', f'"sched": "base {target}"'))
    status, output = gate(tree, "layers.py")
    assert status == 1 and f"src/scheduling may not use {group}" in output


def test_only_entry_points_import_a_tool(tree):
    write(tree, "tools/pools/python/reitos/pool/__init__.py", "")
    write(tree, "python/reitos/magics.py", "from reitos import pool\n")
    assert gate(tree, "layers.py") == (0, "")
    write(tree, "python/reitos/zygote.py", "from reitos import pool\n")
    status, output = gate(tree, "layers.py")
    assert status == 1 and "zygote.py:1: the core may not import reitos.pool" in output


@pytest.mark.parametrize(("lower", "upper"), [("autosave/saving/timing", "autosave/continuing/merge"),
                                              ("script/running", "script/children")])
def test_parts_of_a_run_import_only_earlier_parts(tree, lower, upper):
    write(tree, f"python/reitos/{lower}/x.py", "")
    write(tree, f"python/reitos/{upper}/x.py", f"import reitos.{lower.replace('/', '.')}.x\n")
    assert gate(tree, "layers.py")[0] == 0
    write(tree, f"python/reitos/{lower}/x.py", f"import reitos.{upper.replace('/', '.')}.x\n")
    status, output = gate(tree, "layers.py")
    assert status == 1 and f"{lower} may not import" in output


def test_state_and_autosave_cannot_form_a_circle(tree):
    write(tree, "python/reitos/state/x.py", "import reitos.autosave.x\n")
    write(tree, "python/reitos/kernel/current.py", "")
    write(tree, "python/reitos/autosave/x.py", "from reitos.kernel import current\n")
    status, output = gate(tree, "layers.py")
    assert status == 1
    assert "state may not import reitos.autosave" in output
    assert "autosave may not import reitos.kernel" in output


@pytest.mark.parametrize("code", [
    'importlib.import_module(f"reitos.script.{name}")',
    '__import__("reitos.script." + name)',
    'HOST = "reitos.script.run"; import_module(name=HOST)',
    'import_module("..script", __package__)',
])
def test_engine_cannot_import_a_host_by_a_string(tree, code):
    write(tree, "python/reitos/script/run.py", "")
    write(tree, "python/reitos/state/x.py", code)
    status, output = gate(tree, "layers.py")
    assert status == 1 and "x.py:1: state may not import reitos.script" in output


def test_cycle_cannot_pass_through_a_top_level_module(tree):
    write(tree, "python/reitos/autosave/x.py", "")
    write(tree, "python/reitos/helper.py", "from reitos.autosave import x\n")
    assert gate(tree, "layers.py") == (0, "")
    write(tree, "python/reitos/autosave/x.py", "def f():\n    from reitos import helper\n")
    status, output = gate(tree, "layers.py")
    assert status == 1 and "autosave -> helper" in output and "autosave/x.py:2" in output


@pytest.mark.parametrize("package", ["saving", "checking"])
@pytest.mark.parametrize("code", [
    "if TYPE_CHECKING:\n    from .owner import Owner\n",
    "def f():\n    from . import owner\n",
    "def f():\n    import_module('.owner', __package__)\n",
])
def test_a_part_of_the_running_cell_cannot_import_its_owner(tree, package, code):
    folder = f"python/reitos/autosave/{package}"
    write(tree, f"{folder}/owner.py", f"from reitos.autosave.{package}.middle import Middle\n")
    write(tree, f"{folder}/middle.py", "from . import part\n")
    write(tree, f"{folder}/part.py", "")
    assert gate(tree, "layers.py") == (0, "")
    write(tree, f"{folder}/part.py", code)
    status, output = gate(tree, "layers.py")
    assert status == 1 and output.count("modules form a cycle") == 1
    assert f"autosave.{package}.part -> autosave.{package}.owner" in output and f"{folder}/part.py:2" in output


def test_annotation_that_is_handed_down_cannot_close_a_cycle(tree):
    schedule = "python/reitos/autosave/saving/timing/schedule.py"
    write(tree, "python/reitos/autosave/frames/x.py",
          "if TYPE_CHECKING:\n    from reitos.autosave.saving.timing.schedule import Schedule\n")
    write(tree, schedule, "")
    assert gate(tree, "layers.py") == (0, "")
    write(tree, schedule, "from reitos.autosave.frames import x\n")
    status, output = gate(tree, "layers.py")
    assert status == 1 and "schedule -> autosave.frames.x -> autosave.saving.timing.schedule" in output


def test_host_cannot_reach_through_the_keeper(tree):
    write(tree, "python/reitos/script/x.py", "self._keeper.flush(1)\n")
    assert gate(tree, "layers.py") == (0, "")
    write(tree, "python/reitos/script/x.py", "self._keeper.queue.flush(1)\n")
    status, output = gate(tree, "layers.py")
    assert status == 1 and "a host may not use keeper.queue" in output


def test_broker_files_cannot_call_in_a_cycle(tree):
    write(tree, "src/scheduling/broker/a.c", "int upper(void) { return lower(); }\n")
    write(tree, "src/scheduling/broker/b.c", "int lower(void) { return ops->upper(); /* upper() */ }\n")
    assert gate(tree, "layers.py") == (0, "")
    write(tree, "src/scheduling/broker/b.c", "int lower(void) { return upper(); }\n")
    status, output = gate(tree, "layers.py")
    assert status == 1 and "in a cycle: a.c -> b.c -> a.c" in output


def test_harmless_lookalikes(tree):
    write(tree, "src/common/wire/ok.c",
          '/* strcpy(a, b) */\nint runtime(int);\nint f(struct s *x)\n{\n'
          '    return x->time(1) + sys.time(2) + runtime(3) + g("system(1)");\n}\n')
    assert gate(tree, "banned.py") == (0, "")


def test_excused(tree):
    write(tree, "src/common/base/long.c", "int f(int n)\n{\n" + LONG + "    return n;\n}\n")
    write(tree, "scripts/lint/excused.txt", "src/common/base/long.c f a table in code\n")
    assert gate(tree, "size.py") == (0, "")


def test_log_file_is_kept(tree):
    """A gate that speaks leaves in the log what was there before."""
    write(tree, "src/common/base/ugly.c", "int  x ;\n", fmt=False)
    log = tree / "log.txt"
    subprocess.run(f"(echo first; scripts/lint/format.sh) >{log} 2>&1", shell=True, cwd=tree)
    assert log.read_text().startswith("first\nsrc/common/base/ugly.c: not formatted")


@pytest.mark.extended
def test_all_names_the_gate(tree):
    write(tree, "src/common/base/up.c", '#include "sim/x.h"\n')
    status, output = gate(tree, "all.sh")
    assert status == 1 and "lint: failed: layers.py" in output


@pytest.mark.parametrize("path,old,new,message", [
    ("python/reitos/magics.py", "def do_why", "def do_when", "does not mention %reitos when"),
    ("python/reitos/magics.py", "list versions,", "list all versions,", "magics.md: out of date"),
    ("tools/pools/python/reitos/pool/__init__.py", "prune: bool", "trim: bool", "python-api.md: out of date"),
    ("programs/daemon/metrics.c", '"process_open_fds"', '"open_fds"', "metrics.md: out of date"),
    ("src/scheduling/broker/metrics.c", '"leases_total"', '"grants_total"', "metrics.md: out of date"),
])
def test_generated_reference_follows_its_source(tmp_path, path, old, new, message):
    for folder in "docs/reference", "python/reitos", "tools", "programs/daemon", "src/scheduling/broker":
        shutil.copytree(REPO / folder, tmp_path / folder)
    source = tmp_path / path
    source.write_text(source.read_text().replace(old, new))
    done = subprocess.run([REPO / "scripts/lint/reference_docs.py"], cwd=tmp_path, text=True, check=False,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    assert done.returncode == 1 and message in done.stdout


def commit(tree, *message):
    subprocess.run(["git", "add", "."], cwd=tree, check=True)
    subprocess.run(["git", "-c", "user.name=test", "-c", "user.email=test@localhost", "commit", "-q", *message],
                   cwd=tree, check=True)


def write_budgets(tree):
    subprocess.run([tree / "scripts/lint/budgets.py", "--write"], cwd=tree, check=True)


def test_a_budget_counts_code_but_no_comments_or_tests(tree):
    write_budgets(tree)
    write(tree, "python/reitos/x.py", '"""' + "word " * 300 + '"""\n' + "# x = 1\n" * 300)
    write(tree, "src/common/base/x.c", "/* x = 1; */\n" * 300, fmt=False)
    write(tree, "tools/tune/tests/test_x.py", "x = 1\n" * 300)
    assert gate(tree, "budgets.py") == (0, "")
    write(tree, "python/reitos/y.py", 'x = "# text"\n' * 100)
    status, output = gate(tree, "budgets.py")
    assert status == 1 and "python/reitos has 303 tokens, and a budget of 200" in output


def test_raising_a_budget_takes_a_commit_of_its_own_with_a_reason(tree):
    write_budgets(tree)
    commit(tree, "-m", "Start")
    write(tree, "python/reitos/y.py", "x = 1\n" * 100)
    write_budgets(tree)
    commit(tree, "-m", "Grow", "-m", "A reason.")
    status, output = gate(tree, "budgets.py")
    assert status == 1 and "may change only" in output

    write(tree, "python/reitos/y.py", "x = 1\n" * 200)
    commit(tree, "-m", "Grow")
    write_budgets(tree)
    commit(tree, "-m", "Raise")
    status, output = gate(tree, "budgets.py")
    assert status == 1 and "must say why" in output
    commit(tree, "--amend", "-m", "Raise", "-m", "A reason.")
    assert gate(tree, "budgets.py") == (0, "")

    write(tree, "python/reitos/y.py", "")
    write_budgets(tree)
    commit(tree, "-m", "Shrink")
    assert gate(tree, "budgets.py") == (0, "")


def test_each_test_file_needs_its_weights(tree):
    write(tree, "tests/costs.tsv", "# A table\n1.0\ttests/test_a.py::test_it\n0.0\ttests/test_b.py\n")
    for name in "a", "b":
        write(tree, f"tests/test_{name}.py", "")
    assert gate(tree, "weights.py") == (0, "")
    (tree / "tests/test_b.py").rename(tree / "tests/test_c.py")
    status, output = gate(tree, "weights.py")
    assert status == 1
    assert "tests/test_c.py has no weights" in output and "tests/test_b.py does not exist" in output
