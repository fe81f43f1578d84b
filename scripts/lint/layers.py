#!/usr/bin/env python3
"""Check the dependencies between source folders, and which files include each external library.

A file may include headers from its own folder and from the folders that ALLOWED lists for it. An
entry may list only earlier entries, so no cycle can cross a folder, and only entries of the groups
that GROUPS lists for its own, so the core cannot depend on a tool. PYTHON_ALLOWED does the same for
the packages of `reitos`. The files of a folder in NO_CALL_CYCLES may not call one another in a cycle.

A Python import counts also if it is inside a function, or is a call such as import_module("reitos.NAME"). The
modules beside the packages have no allow-list, so the actual imports are checked for cycles too. No module of a
package in NO_MODULE_CYCLES may be part of any cycle of imports, even of those that only serve annotations."""
import ast
import functools
import graphlib
import importlib.util
import itertools
import re
import subprocess
import sys
from pathlib import Path

GATEWAY = ("gateway/core gateway/auth gateway/notebooks gateway/kernels gateway/contents gateway/proxy "
           "gateway/terminals gateway/dashboard gateway/lab")
CORE = "src/common src/saving src/scheduling src/kernels src/server src/clusters src/cli"
# group -> other groups that it may use
GROUPS = {
    "src/common": "",
    "src/saving": "src/common",
    "src/scheduling": "src/common",
    "src/kernels": "src/common src/scheduling",
    "src/server": "src/common src/saving src/scheduling src/kernels",
    "src/clusters": "src/common src/saving src/scheduling src/kernels src/server",
    "src/cli": "src/common src/saving src/scheduling src/kernels",
    "tools": CORE,
    "programs": f"{CORE} tools",
}
COMMAND = "base wire cli/core cli/commands"
# group -> {folder or main program, as #include names it -> folders that it may include}
LAYERS = {
    "src/common": {
        "preload": "",  # loaded into users' processes: libc only
        "audit": "preload",  # likewise
        "base": "preload audit",
        "wire": "base",
        "meta": "base wire",
        "proc": "base",
    },
    "src/saving": {
        "store": "base",
        "state": "base store",
        "values": "base store state",
        "s3": "base wire",
        "mirror": "base store meta s3",
        "history": "base mirror store state values meta",
        "runs": "base mirror store state meta history",
    },
    "src/scheduling": {
        "gate": "preload",  # loaded into users' processes: libc only
        "device": "base",
        "footprint": "base device proc",
        "sched": "base",
        "lease": "gate base wire device sched proc",
        "gpu": "gate base device proc lease",
        "broker": "base meta device sched proc lease",
    },
    "src/kernels": {
        "journal": "base wire",
        "shimc": "gate base wire proc",
        "shim": "gate base wire device sched journal proc shimc lease gpu footprint",
    },
    "src/server": {
        "http": "base",
        "gateway/core": "base http shimc",
        "gateway/auth": "base wire http gateway/core",
        "gateway/notebooks": "base wire meta journal gateway/core",
        "gateway/kernels": "base wire state sched http journal history shimc gateway/core gateway/notebooks",
        "gateway/contents": "base wire http history gateway/core gateway/notebooks",
        "gateway/proxy": "base http gateway/core",
        "gateway/dashboard": "base device http history lease gateway/core gateway/kernels",
        "gateway/terminals": "base shimc gateway/core",
        "gateway/lab": "base http gateway/core gateway/auth",
    },
    "src/clusters": {
        "node": "base store wire meta journal shimc",
        "cluster": "base store wire meta sched history node gateway/core gateway/auth gateway/kernels",
    },
    "src/cli": {
        "cli/core": "base wire device journal proc shimc",
        "cli/runner": "gate base store mirror wire footprint sched history shimc cli/core",
        "cli/proxy": "base wire cli/core",
        "cli/provision": "base wire meta cli/core",
        "cli/commands": "gate base store wire meta device sched journal history shimc mirror state lease "
                        "footprint broker runs cli/core cli/runner cli/proxy cli/provision",
    },
    "tools": {
        "common/plot": "base",
        "compare/diff": "base store state values",
        "compare/commands": f"{COMMAND} store state mirror history cli/runner compare/diff",
        "repeat/commands": f"{COMMAND} shimc cli/runner compare/commands",
        "impact/trace": "audit",  # loaded into users' processes
        "impact/tracer": "impact/trace",
        "impact/analysis": "base impact/trace",
        "impact/commands": f"{COMMAND} impact/trace impact/analysis",
        "sticky/dispatcher": "base",
        "sticky": "base sticky/dispatcher",
        "serve_bench/load": "base wire common/plot sticky/dispatcher",
        "serve_bench/commands": f"{COMMAND} serve_bench/load",
        "pools/fabric": "base wire",
        "pools/broker": "base device sched lease broker pools/fabric",
        "pools/commands": f"{COMMAND} lease broker pools/fabric",
        "simulator/engine": "base device sched",
        "simulator/commands": f"{COMMAND} device sched common/plot simulator/engine",
    },
    "programs": {
        "daemon": f"base mirror store wire meta device history runs node {GATEWAY} cluster",
        "commands": f"{COMMAND} cli/runner broker compare/commands pools/broker",
        # The shim and the gateway both define struct kernel, so no other program may include shim/.
        "main_gpu_helper.c": "gpu",
        "main_shim.c": "base shimc shim",
        "main_reitosd.c": "base gateway/auth daemon",
        "main_reitos.c": "cli/core cli/commands",
    },
}
ALLOWED = {layer: allowed for layers in LAYERS.values() for layer, allowed in layers.items()}
GROUP_OF = {layer: group for group, layers in LAYERS.items() for layer in layers}
# subfolder -> the layer that it is a part of
PART_OF = {
    "sched/policies": "sched",
    **{f"base/{job}": "base" for job in ("config", "files", "formats", "io", "process")},
    **{f"cli/commands/{job}": "cli/commands" for job in ("admin", "history", "notebooks", "runs", "server")},
}
NO_CALL_CYCLES = ["src/scheduling/broker", "src/saving/mirror", "src/saving/runs", "src/saving/s3"]
STATE_BASE = "state/common state/pytorch state/process state/frames state/objects state/daemon"
# Each part may import only those before it. "." stands for the modules beside the parts.
AUTOSAVE_BASE_PARTS = """
    planning clocks files files/checks files/inputs
"""
AUTOSAVE_PARTS = """
    files/views files/imports frames records walk sandbox checking/reach checking/rehearsal checking/witness
    checking saving/timeline saving/timing saving/stopping saving/workers saving/gaps saving saving/status
    continuing/comparing continuing/corrections continuing/merge continuing/settings continuing/first_start
    continuing/following continuing/setup continuing/forking continuing/legacy continuing continuing/rebuild
    continuing/resizing .
"""
SCRIPT_PARTS = """
    common exchange back recovery ranks steps results running stepping supervision drill children front_ends .
"""
# Earlier parts of autosave are handed objects of these modules, and may import them for annotations only.
HANDED_DOWN = ("autosave/saving/timeline/execution/", "autosave/saving/timeline/savepoints/",
               "autosave/saving/timing/schedule/", "autosave/saving/timing/durability/",
               "autosave/saving/stopping/pause/", "autosave/saving/gaps/service/",
               "autosave/continuing/continued_output/", "autosave/continuing/first_start/first_view/")
NO_MODULE_CYCLES = "autosave.saving.", "autosave.checking."


def in_order(package, parts, outside, below=""):
    """Returns entries of PYTHON_ALLOWED that let each part import `outside`, `below` and the earlier parts."""
    allowed = [outside, *(f"{package}/{part}" for part in below.split())]
    entries = {}
    for part in parts.split():
        layer = str(Path(package, part))
        entries[layer] = " ".join(allowed)
        allowed.append(layer)
    return entries


# package of `reitos` -> packages that it may import, with their subpackages; "modules" are the files
# beside the packages
PYTHON_ALLOWED = {
    "analysis": "",  # the planner of `reitos repeat` loads these two without a kernel
    "audit": "",
    "wording": "",  # every package that may import the modules may import this one
    "launch": "",  # runs where the rest of the package cannot be loaded
    "modules": "",  # entry points and small helpers, which may import any package of the core
    "patches": "modules",
    "resources": "modules",
    "isolation": "modules",
    "pool": "modules",
    "state/common": "modules analysis",
    "state/pytorch": "modules analysis state/common",
    "state/process": "modules analysis state/common state/pytorch",
    "state/frames": "modules analysis state/common",
    "state/objects": "modules analysis state/common state/pytorch state/frames state/process",
    "state/adapters": "modules analysis state/common state/pytorch state/frames state/process state/objects",
    "state/daemon": "modules state/common",
    "state/saving": f"modules analysis {STATE_BASE}",
    "state/restoring": f"modules analysis {STATE_BASE} state/saving",
    "scratch": f"modules {STATE_BASE}",
    "state/idling": f"modules isolation scratch {STATE_BASE} state/saving state/restoring",
    "state": f"modules {STATE_BASE} state/saving state/restoring",
    **in_order("autosave", AUTOSAVE_BASE_PARTS, f"modules analysis {STATE_BASE}"),
    **in_order("autosave", AUTOSAVE_PARTS, "modules analysis launch isolation scratch state",
               below=AUTOSAVE_BASE_PARTS),
    "demand": f"modules analysis {STATE_BASE} state/saving state/restoring state/idling autosave",
    "carry": f"modules {STATE_BASE} state/saving state/restoring autosave/files demand",
    "drill": "modules state autosave",
    "kernel": "modules analysis state autosave demand carry drill",
    **in_order("script", SCRIPT_PARTS, "modules scratch state autosave carry drill kernel"),
    "script/hook": "modules script",
    "guest": "modules launch state autosave kernel script",
    "stale": "modules analysis state autosave",
    "exporting": "modules state",
    "tasks": "modules analysis audit",
    "repro": "modules audit",
    "repeat": "modules analysis audit launch state autosave/files kernel tasks repro",
    "package": "modules audit tasks repeat",
    "contexts": "modules analysis state tasks",
    "tuning": "modules state autosave kernel contexts",
    "trace": "modules",
    "trace/startup": "modules trace",
    "doctor": "modules isolation state autosave kernel",
    "missed_output": "modules",
    "kernel_names": "modules doctor",
}
PYTHON_BASE = "patches", "resources"  # whatever may import "modules" may import these too
# package -> packages that it may import only by a string, once it has made them loadable
PYTHON_LOADS = {"launch": "modules kernel script/children"}
# (registry, its plug-ins): the registry loads each by its library's name, which does not count towards a cycle
PYTHON_PLUGINS = {("adapters", "state/adapters")}
# Hosts use the interface of kernel/keeper.py, and none of the parts behind it.
PYTHON_HOSTS = "script", "guest"
KEEPER_PARTS = {"app", "autosave", "background", "cells", "changes", "checkout", "final_save", "first_request",
                "idle", "link", "mark", "notebook", "outcome", "queue", "recovery", "saver", "scheduler",
                "shell", "status_file"}
# library header -> files that may include it
LIBRARIES = {
    r"jansson\.h": r"src/common/base/formats/json\.h",
    r"zmq\w*\.h": r"src/common/wire/zmq_uv\.[ch]",
    r"curl/.*": r"src/common/wire/httpc\w*\.[ch]",
    r"sqlite3\.h": r"src/common/meta/(sqlite|salvage)\.c",
    r"openssl/.*": r"src/common/base/crypto\.c|src/common/wire/link\w*\.c|src/server/http/http_socket\.c",
    r"zstd\.h|blake3\.h": r"src/(common/base|saving/store)/\w+\.c",
    r"Python\.h": r"python/.*|tools/impact/tracer/.*",
}
PYTHON_TOOL_ROOTS = list(Path("tools").glob("*/python/reitos"))
PYTHON_ROOTS = Path("python/reitos"), *PYTHON_TOOL_ROOTS
# These import a tool when the user first calls it.
PYTHON_ENTRY_POINTS = {"__init__.py", "magics.py"}
INCLUDE = re.compile(r'^\s*#\s*include\s+([<"])([^>"]+)[>"]')
COMMENT_OR_LITERAL = re.compile(r"""/\*.*?\*/|//[^\n]*|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'""", re.S)
FUNCTION_DEFINITION = re.compile(r"^(?=\w)(static\b)?[\w\s*]*?(\w+)\([^;{]*\)\n\{", re.M)


def files():
    out = subprocess.run(["git", "ls-files", "-co", "--exclude-standard", "src", "python", "programs",
                          "tools", ":!tools/les", ":!tools/*/tests/*"],
                         capture_output=True, text=True, check=True).stdout
    return [p for p in map(Path, out.splitlines()) if p.suffix in (".c", ".h", ".py") and p.exists()]


def split_root(path):
    """The group of a C file, and the name by which it is included."""
    group = next((group for group in GROUPS if path.is_relative_to(group)), "src")
    return group, str(path.relative_to("src" if group == "src/cli" else group))


def layer_of(name):
    """The key in ALLOWED for the name by which a file is included."""
    folder = name.rpartition("/")[0] or name
    return PART_OF.get(folder, folder)


def check_table(table):
    earlier = set()
    for layer, allowed in table.items():
        for target in sorted(set(allowed.split()) - earlier):
            yield f"{layer} may not depend on {target}, which is not listed before it"
        earlier.add(layer)


def check_groups():
    for layer, allowed in ALLOWED.items():
        group = GROUP_OF[layer]
        for target in allowed.split():
            if GROUP_OF.get(target, group) not in (group, *GROUPS[group].split()):
                yield f"{layer} may not depend on {target}, because {group} may not use {GROUP_OF[target]}"
    for layer, allowed in PYTHON_ALLOWED.items():
        if not is_python_tool(layer):
            for tool in filter(is_python_tool, allowed.split()):
                yield f"{layer} is part of the core, and may not depend on the tool {tool}"


def is_python_tool(name):
    top = name.partition("/")[0]
    return any((root / top).is_dir() or (root / f"{top}.py").is_file() for root in PYTHON_TOOL_ROOTS)


def check(path):
    group = layer = None
    if path.parts[0] != "python":
        group, own_name = split_root(path)
        layer = layer_of(own_name)
        if GROUP_OF.get(layer) != group:
            where = path.parent if "/" in own_name else path
            yield 1, f"{where} is not a known layer; add it to scripts/lint/layers.py"
            return
    for number, line in enumerate(path.read_text().splitlines(), 1):
        m = INCLUDE.match(line)
        if not m:
            continue
        quote, name = m.groups()
        if layer and (quote == '"' or any(Path(root, name).is_file() for root in ("src", *GROUPS))):
            if "/" not in name:
                yield number, f'include "{name}" by its folder: "{layer}/{name}"'
            elif layer_of(name) not in (layer, *ALLOWED[layer].split()):
                yield number, f"{layer} may not include {name}; see scripts/lint/layers.py"
        elif layer == "gate" and name == "uv.h":  # LIBRARIES excludes the other libraries
            yield number, "gate may use only libc"
        for library, allowed in LIBRARIES.items():
            if re.fullmatch(library, name) and not re.fullmatch(allowed, str(path)):
                yield number, f"<{name}> may be included by {allowed} only"


def check_calls(folder):
    """A file that passes a function of another as a callback counts as calling it."""
    owners, uses = {}, {}
    for path in sorted(Path(folder).glob("*.c")):
        code = COMMENT_OR_LITERAL.sub("", path.read_text())
        defined = {name: static for static, name in FUNCTION_DEFINITION.findall(code)}
        owners.update({name: path.name for name, static in defined.items() if not static})
        uses[path.name] = set(re.findall(r"(?<![.\w])(?<!->)\w+", code)) - set(defined)
    calls = {file: sorted({owners[name] for name in names if name in owners}) for file, names in uses.items()}
    try:
        graphlib.TopologicalSorter(calls).prepare()
    except graphlib.CycleError as error:
        yield f"files in {folder} call one another in a cycle: {' -> '.join(reversed(error.args[1]))}"


def python_layer_of(parts):
    """The key in PYTHON_ALLOWED for the components of a path or a dotted name below `reitos`."""
    depth = 3 if parts[0] == "autosave" else 2
    for package in ("/".join(parts[:length]) for length in range(depth, 0, -1)):
        if any((root / package).is_dir() for root in PYTHON_ROOTS):
            return package
    return "modules"


def name_in_import_call(call, constants):
    """Returns the module that a call imports by a string, or "". Of a computed name, it returns the start."""
    function = getattr(call.func, "attr", getattr(call.func, "id", ""))
    if function not in ("import_module", "__import__"):
        return ""
    arguments = dict(zip(("name", "package"), call.args, strict=False))
    arguments.update((keyword.arg, keyword.value) for keyword in call.keywords)
    name = leading_text(arguments.get("name"), constants)
    package = leading_text(arguments.get("package"), constants)
    if name.startswith(".") and package:
        name = importlib.util.resolve_name(name, package)
    return name.rstrip(".")


def leading_text(node, constants):
    """Returns the start of a string expression, as far as it is known without running the code."""
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        return node.value
    if isinstance(node, ast.Name):
        return constants.get(node.id, "")
    if isinstance(node, ast.JoinedStr) and node.values:
        return leading_text(node.values[0], constants)
    if isinstance(node, ast.FormattedValue):
        return leading_text(node.value, constants)
    if isinstance(node, ast.BinOp):
        return leading_text(node.left, constants)
    return ""


def python_imports(tree, dotted):
    """Yields (node, components of the name below `reitos`) for each import of a file."""
    constants = {"__package__": ".".join(dotted[:-1])}
    for node in tree.body:
        if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name):
            constants[node.targets[0].id] = leading_text(node.value, constants)
    for node in ast.walk(tree):
        names = []
        if isinstance(node, ast.Call):
            names = [name_in_import_call(node, constants)]
        elif isinstance(node, (ast.Import, ast.ImportFrom)):
            prefix = [node.module] if getattr(node, "module", None) else []
            if getattr(node, "level", 0):
                prefix = [*dotted[:-node.level], *prefix]
            names = [".".join([*prefix, alias.name]) for alias in node.names]
        for name in names:
            top, *parts = name.split(".")
            if top == "reitos" and parts:
                yield node, parts


def cycle_unit(parts):
    """Returns what no cycle may leave: a top-level module or package, or one package of `state`."""
    if parts[0] == "state":
        return python_layer_of(parts)
    return parts[0].removesuffix(".py")


def check_import_cycles(imports):
    """`imports` maps each unit to {unit that it imports: the place of one such import}."""
    try:
        graphlib.TopologicalSorter(imports).prepare()
    except graphlib.CycleError as error:
        cycle = error.args[1][::-1]
        places = [imports[unit][target] for unit, target in itertools.pairwise(cycle)]
        yield f"imports form a cycle: {' -> '.join(cycle)} ({', '.join(places)})"


@functools.cache
def module_of(*parts):
    """Returns the dotted name of the module that holds a name below `reitos`, or "" if it has no Python file.

    A package stands for its __init__.py, which is "PACKAGE.__init__".
    """
    for length in range(len(parts), 0, -1):
        for name in parts[:length], [*parts[:length], "__init__"]:
            if any(root.joinpath(*name).with_suffix(".py").is_file() for root in PYTHON_ROOTS):
                return ".".join(name)
    return ""


def find_way_back(start, imports):
    """Returns a shortest chain of imports that leads from a module to itself, or None."""
    chains, seen = [[start]], set()
    for chain in chains:  # it grows meanwhile, so this is a breadth-first search
        for target in imports.get(chain[-1], ()):
            if target == start:
                return [*chain, start]
            if target not in seen:
                seen.add(target)
                chains.append([*chain, target])
    return None


def check_module_cycles(imports):
    """`imports` maps each module to {module that it imports: the place of one such import}."""
    reported = set()
    for module in sorted(imports):
        if not module.startswith(NO_MODULE_CYCLES) or module in reported:
            continue
        if cycle := find_way_back(module, imports):
            reported.update(cycle)
            places = [imports[source][target] for source, target in itertools.pairwise(cycle)]
            yield f"modules form a cycle: {' -> '.join(cycle)} ({', '.join(places)})"


def check_keeper_use(tree):
    for node in ast.walk(tree):
        if not isinstance(node, ast.Attribute) or node.attr not in KEEPER_PARTS:
            continue
        if ast.unparse(node.value).endswith(("keeper", "keeper()")):
            yield node.lineno, f"a host may not use keeper.{node.attr}; see python/reitos/kernel/keeper.py"


def is_handed_down(tree, node, parts):
    """Returns whether an import names a module of HANDED_DOWN, under `if TYPE_CHECKING`."""
    if not "/".join(parts).startswith(HANDED_DOWN):
        return False
    blocks = [each for each in tree.body if isinstance(each, ast.If)]
    return any(node in block.body for block in blocks if ast.unparse(block.test) == "TYPE_CHECKING")


def is_from_init(parts):
    """Returns whether the name is one that a top-level package's __init__.py defines, such as an exception."""
    path = Path("python/reitos", *parts[:2])
    return len(parts) == 1 or not (path.is_dir() or path.with_suffix(".py").is_file())


def check_python(path, imports, module_imports):
    """Yields the file's violations, and adds its imports to the graphs of units and of modules."""
    dotted = path.parts[path.parts.index("python") + 1:] if "python" in path.parts else ()
    if dotted[:1] != ("reitos",):
        return
    layer = python_layer_of(dotted[1:])
    if layer not in PYTHON_ALLOWED:
        yield 1, f"{path.parent} is not a known layer; add it to scripts/lint/layers.py"
        return
    allowed = layer, *PYTHON_ALLOWED[layer].split()
    if "modules" in allowed:
        allowed += ("wording",)
    if "modules" in allowed:
        allowed += PYTHON_BASE
    may_use_tools = path.parts[0] == "tools" or len(dotted) == 2 and dotted[1] in PYTHON_ENTRY_POINTS
    tree = ast.parse(path.read_text())
    if dotted[1] in PYTHON_HOSTS:
        yield from check_keeper_use(tree)
    unit = cycle_unit(dotted[1:])
    module = ".".join(dotted[1:]).removesuffix(".py")
    for node, parts in python_imports(tree, dotted):
        if (imported := module_of(*parts)) != module:
            module_imports.setdefault(module, {}).setdefault(imported, f"{path}:{node.lineno}")
        is_plugin = isinstance(node, ast.Call) and (unit, cycle_unit(parts)) in PYTHON_PLUGINS
        if cycle_unit(parts) != unit and not is_plugin:
            imports.setdefault(unit, {}).setdefault(cycle_unit(parts), f"{path}:{node.lineno}")
        target = python_layer_of(parts)
        if isinstance(node, ast.Call) and target in PYTHON_LOADS.get(layer, "").split():
            continue
        if parts[0] == dotted[1] and parts[0] in ("autosave", "script"):
            if is_from_init(parts) or is_handed_down(tree, node, parts):
                continue
        if is_python_tool(parts[0]) and not may_use_tools:
            yield node.lineno, f"the core may not import reitos.{parts[0]}, which belongs to a tool"
        elif layer != "modules" and target not in allowed and target.partition("/")[0] not in allowed:
            name = target.replace("/", ".")
            yield node.lineno, f"{layer} may not import reitos.{name}; see scripts/lint/layers.py"


def main():
    bad = 0
    cycles = [message for folder in NO_CALL_CYCLES for message in check_calls(folder)]
    for message in (*check_table(ALLOWED), *check_table(PYTHON_ALLOWED), *check_groups(), *cycles):
        print(f"scripts/lint/layers.py: {message}")
        bad += 1
    imports, module_imports = {}, {}
    for path in files():
        violations = check_python(path, imports, module_imports) if path.suffix == ".py" else check(path)
        for number, message in violations:
            print(f"{path}:{number}: {message}")
            bad += 1
    for message in (*check_import_cycles(imports), *check_module_cycles(module_imports)):
        print(f"scripts/lint/layers.py: {message}")
        bad += 1
    return 1 if bad else 0


sys.exit(main())
