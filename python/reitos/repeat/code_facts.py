"""Static analysis: which variables code can read, and whether it uses inputs that leave no trace."""

from __future__ import annotations

import ast
import builtins
import dis
import functools
import re
import warnings
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from types import CodeType
from typing import Any

WORD = re.compile(r"[^\W\d]\w*")
HISTORY_NAME = re.compile(r"_{1,3}|_i?\d+|_i{1,3}|_[iod]h|In|Out")
# Libraries resolve the names in model formulas and SQL queries in the caller's namespace.
FORMULA_OR_QUERY = re.compile(r"~(?!/)|^\s*(select|with)\b.*\bfrom\b", re.I | re.S)
TEXT_MAX = 10_000
NAMESPACE_FUNCTIONS = {"globals", "eval", "exec", "get_ipython"}
NAMESPACE_ATTRIBUTES = {"f_globals", "f_locals", "__globals__", "user_ns", "__subclasses__", "get_objects"}
VOLATILE_WORDS = {
    "urandom",
    "uuid1",
    "uuid4",
    "token_hex",
    "token_bytes",
    "token_urlsafe",
    "randbelow",
    "SystemRandom",
    "getpid",
    "getuid",
    "getuser",
    "getlogin",
    "gethostname",
    "getmtime",
    "getctime",
    "st_mtime",
    "st_mtime_ns",
    "st_ctime",
    "utime",
    "getsource",
    "getline",  # linecache answers from memory
    "getlines",
    "disk_usage",
    "virtual_memory",
    "update_display",
    "execution_count",
    "$RANDOM",
}
# With these, two clock reads and a subtraction are more likely a date range than a duration.
CALENDAR_WORDS = {"today", "timedelta", "Timedelta", "timedelta64", "relativedelta", "DateOffset"}
LISTS_BY_TIMESTAMP = re.compile(
    r"\bls( +[^\s|;&]+){0,8}? +-[a-zA-Z1]*[lt]|\bfind .* -(newer|[acm]time|[acm]min)"
)
CODE_MAGICS = {"time", "timeit", "capture", "prun"}
# All effects of these are observed.
PLAIN_MAGICS = {
    "system",
    "getoutput",
    "sx",
    "bash",
    "sh",
    "script",
    "python",
    "python3",
    "writefile",
    "html",
    "markdown",
    "latex",
    "javascript",
    "svg",
    "ls",
    "cat",
    "cp",
    "mv",
    "rm",
    "mkdir",
    "pwd",
    "cd",
    "env",
    "set_env",
    "config",
    "precision",
    "xmode",
    "pip",
    "conda",
    "reitos",
}
# These change the process in a way that only their arguments determine.
SETUP_MAGICS = {"matplotlib", "load_ext", "reload_ext", "autoreload", "aimport", "alias"}
DEFINITIONS = ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef
NESTED_EXPRESSIONS = ast.Lambda, ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp


@dataclass
class Facts:
    reads: set[str] = field(default_factory=set)  # global names whose earlier value may be used
    deferred_reads: set[str] = field(default_factory=set)  # by functions that the code defines
    assigns: set[str] = field(default_factory=set)
    words: set[str] = field(default_factory=set)  # global, attribute and module names
    paths: set[str] = field(default_factory=set)  # string constants that start like an absolute path
    imports: list[str] = field(default_factory=list)
    setup_magics: list[str] = field(default_factory=list)
    unknown_magic: bool = False
    reads_all: bool = False
    clock_reads: int = 0
    subtracts: bool = False
    offsets_clock: bool = False  # as in time.time() - 3600
    lists_by_timestamp: bool = False

    def add(self, other: Facts) -> None:
        for name, value in vars(other).items():
            own = getattr(self, name)
            setattr(self, name, own | value if isinstance(value, (set, bool)) else own + value)

    def needs_history(self) -> bool:
        """Whether the code uses IPython's inputs, results or displays, which are not restored."""
        return "update_display" in self.words or any(map(HISTORY_NAME.fullmatch, self.reads))

    def volatile(self) -> str | None:
        if found := self.words & VOLATILE_WORDS:
            return f"uses {min(found)}"
        if devices := [path for path in self.paths if re.match("/proc/|/sys/|/dev/u?random", path)]:
            return f"reads {min(devices)}"
        if self.lists_by_timestamp:
            return "lists files with their timestamps"
        computes_date = self.offsets_clock or bool(self.words & CALENDAR_WORDS)
        measures_duration = self.clock_reads >= 2 and self.subtracts and not computes_date
        return "reads the clock" if self.clock_reads and not measures_duration else None


def compile_quietly(source: Any, mode: str = "exec", flags: int = 0) -> Any:
    """Returns None if `source` is not valid Python."""
    saved = warnings.filters[:]  # catch_warnings() would make Python repeat warnings that it has shown
    warnings.filters[:] = [("ignore", None, Warning, None, 0)]  # type: ignore[index]
    try:
        return compile(source, "<cell>", mode, flags | ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, dont_inherit=True)
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        return None
    finally:
        warnings.filters[:] = saved  # type: ignore[index]


def parse(source: str | bytes) -> ast.Module | None:
    tree: ast.Module | None = compile_quietly(source, flags=ast.PyCF_ONLY_AST)
    return tree


def canonical_source(source: str) -> str:
    """Equal for cells that differ only in comments and layout."""
    tree = parse(source)
    if tree is None and not re.search(r"^\s*%%(?!time\b|capture|reitos)|\\\r?$", source, re.M):
        tree = parse(re.sub(r"(?m)^([ \t]*)([%!].*)", lambda m: f"{m[1]}_magic_{m[2].encode().hex()}", source))
    last_line = "".join([line for line in source.splitlines() if line.strip()[:1] not in ("", "#")][-1:])
    try:  # a final semicolon hides the cell's result
        return ast.dump(tree) + (last_line if ";" in last_line else "") if tree else source
    except RecursionError:
        return source


def names_in_text(text: str) -> set[str]:
    text = text[:TEXT_MAX]
    return set(WORD.findall(text) if FORMULA_OR_QUERY.search(text) else re.findall(r"@(\w+)", text))


@functools.lru_cache(4096)
def analyze_code(code: CodeType) -> Facts:
    """Includes nested code. The result is shared; do not modify it."""
    facts = Facts()
    steps = [
        step
        for step in dis.get_instructions(code)
        if step.opname not in ("PUSH_NULL", "PRECALL", "EXTENDED_ARG")
    ]
    for before, step, after in zip(steps[:1] + steps, steps, steps[1:]):
        name, attribute = step.argval, step.opname in ("LOAD_ATTR", "LOAD_METHOD")
        if step.opname in ("LOAD_NAME", "LOAD_GLOBAL", "DELETE_GLOBAL", "LOAD_FROM_DICT_OR_GLOBALS"):
            facts.reads.add(name)
            facts.reads_all |= name in NAMESPACE_FUNCTIONS
        elif not attribute:
            if step.opname == "IMPORT_NAME":
                facts.words.update(name.split("."))
            facts.subtracts |= step.argrepr in ("-", "-=") or step.opname.endswith("_SUBTRACT")
            continue
        facts.words.add(name)
        no_arguments = after.opname.startswith("CALL") and after.arg == 0
        facts.reads_all |= no_arguments and step.opname == "LOAD_NAME" and name in ("dir", "vars", "locals")
        facts.clock_reads += (
            (no_arguments and name in ("time", "time_ns", "ctime", "asctime", "localtime", "gmtime"))
            or (attribute and name in ("now", "utcnow", "today"))
            or (name == "strftime" and (not attribute or before.argval == "time"))
        )
    facts.offsets_clock = any(
        function.argval in ("time", "time_ns")
        and call.opname.startswith("CALL")
        and operand.opname in ("LOAD_CONST", "LOAD_SMALL_INT")
        and (operator.argrepr == "-" or operator.opname == "BINARY_SUBTRACT")
        for function, call, operand, operator in zip(steps, steps[1:], steps[2:], steps[3:])
    )
    facts.reads_all |= bool(facts.words & NAMESPACE_ATTRIBUTES) or "__main__" in facts.words
    constants = list(code.co_consts)
    for constant in constants:
        if isinstance(constant, CodeType):
            facts.add(analyze_code(constant))
            facts.deferred_reads |= analyze_code(constant).reads
        elif isinstance(constant, tuple):
            constants += constant
        elif isinstance(constant, str):
            facts.reads |= names_in_text(constant)
            facts.reads_all |= constant == "__main__" and "modules" in facts.words
            facts.clock_reads += constant in ("now", "today") and bool(
                facts.words & {"Timestamp", "to_datetime", "datetime64"}
            )
            facts.lists_by_timestamp |= bool(LISTS_BY_TIMESTAMP.search(constant[:TEXT_MAX]))
            if constant.startswith("/"):
                facts.paths.add(constant)
    return facts


class ReadsBeforeAssignment:
    """Finds the names that top-level code may read before it has assigned them."""

    def __init__(self, tree: ast.Module) -> None:
        self.reads: set[str] = set()
        # Assuming that a for loop runs is safe only if a wrong guess surfaces as a NameError.
        self.catches = any(
            isinstance(node, ast.ExceptHandler) or "suppress" in vars(node).values() for node in ast.walk(tree)
        )
        self.assigns = self.visit_all(tree.body, set())

    def visit_all(self, nodes: Iterable[ast.AST | None], bound: set[str]) -> set[str]:
        for node in filter(None, nodes):
            bound = self.visit(node, bound)
        return bound

    def visit(self, node: ast.AST, bound: set[str]) -> set[str]:
        """Returns the names that are assigned once `node` has run."""
        if isinstance(node, ast.Name):
            if isinstance(node.ctx, ast.Store):
                return bound | {node.id}
            if node.id not in bound or isinstance(node.ctx, ast.Del):
                self.reads.add(node.id)
        elif isinstance(node, DEFINITIONS):
            self.reads |= analyze_code(compile_quietly(ast.Module([node], []))).reads - bound
            return bound | {node.name}
        elif isinstance(node, NESTED_EXPRESSIONS):
            self.reads |= analyze_code(compile_quietly(ast.Expression(node), "eval")).reads - bound
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            self.reads |= names_in_text(node.value) - bound
        elif isinstance(node, (ast.Import, ast.ImportFrom)):
            return bound | {alias.asname or alias.name.partition(".")[0] for alias in node.names}
        elif isinstance(node, ast.Assign):
            return self.visit_all([node.value, *node.targets], bound)
        elif isinstance(node, (ast.Tuple, ast.List, ast.Starred, ast.withitem)):
            return self.visit_all(ast.iter_child_nodes(node), bound)
        else:
            return self.visit_compound(node, bound)
        return bound

    def visit_compound(self, node: ast.AST, bound: set[str]) -> set[str]:
        if isinstance(node, ast.If):
            return self.visit_all([node.test, *node.body], bound) & self.visit_all(node.orelse, bound)
        if isinstance(node, ast.With):
            after = self.visit_all([*node.items, *node.body], bound)
        elif isinstance(node, ast.For):
            after = self.visit_all([node.iter, node.target, *node.body], bound)
            self.visit_all(node.orelse, bound)
        else:
            if isinstance(node, ast.AugAssign) and isinstance(node.target, ast.Name):
                self.reads |= {node.target.id} - bound
            if isinstance(node, ast.ExceptHandler) and node.name:
                self.reads.add(node.name)  # Python deletes it afterwards
            for _, value in ast.iter_fields(node):
                children = value if isinstance(value, list) else [value]
                self.visit_all((child for child in children if isinstance(child, ast.AST)), bound)
            return bound
        if self.catches or any(isinstance(inner, (ast.Break, ast.Continue)) for inner in ast.walk(node)):
            return bound
        return bound | (after - vars(builtins).keys())


class MagicRemover(ast.NodeTransformer):
    """Replaces the calls that IPython generates for magics and shell commands, and collects their facts."""

    def __init__(self, transform: Callable[[str], str]) -> None:
        self.transform, self.facts = transform, Facts()

    def visit_Call(self, node: ast.Call) -> ast.AST:
        texts = [a.value for a in node.args if isinstance(a, ast.Constant) and isinstance(a.value, str)]
        match node.func:
            case ast.Attribute(value=ast.Call(func=ast.Name(id="get_ipython")), attr=method):
                if not texts or len(texts) != len(node.args):
                    return self.generic_visit(node)
                self.add_magic(*(texts if method.startswith("run_") else [method, *texts])[:3])
                return ast.copy_location(ast.Constant(None), node)
        return self.generic_visit(node)

    def add_magic(self, name: str, line: str = "", body: str = "") -> None:
        self.facts.words.add("%" + name)
        if re.search("[${]", line) or (name in CODE_MAGICS and body) or name == "config":
            self.facts.reads.update(WORD.findall(line))
        self.facts.words.update(re.findall(r"\$\w+", f"{line} {body}".replace("${", "$")))
        self.facts.paths.update(re.findall(r"(?<![\w.])/\S+", f"{line} {body}"))
        if name in CODE_MAGICS:
            statement = re.sub(r"^(\s*-([nrp]\s*\d+|[oqtc]\b))*\s*", "", line)
            self.facts.add(analyze_cell(body or statement, self.transform))
        elif name in SETUP_MAGICS and (name, line.strip()) != ("matplotlib", "inline"):
            self.facts.setup_magics.append(f"{name} {line}")
        elif name not in PLAIN_MAGICS | SETUP_MAGICS:
            self.facts.unknown_magic = self.facts.reads_all = True


def analyze_cell(source: str, transform: Callable[[str], str]) -> Facts:
    """`transform` turns IPython's syntax into Python."""
    magics, facts = MagicRemover(transform), Facts()
    try:
        tree = parse(transform(re.sub(r"(?mi)^[ \t]*%%reitos\b.*", "", source)))
        code = tree and compile_quietly(magics.visit(tree))
        if tree is None or code is None:
            return Facts(reads_all=True)
        flow = ReadsBeforeAssignment(tree)
    except (RecursionError, SyntaxError):
        return Facts(reads_all=True)
    facts.add(analyze_code(code))
    facts.reads, facts.assigns = flow.reads, flow.assigns
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            facts.imports += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom) and node.module:
            facts.imports += [node.module, *(f"{node.module}.{alias.name}" for alias in node.names)]
            if node.module == "__future__":
                facts.setup_magics.append(ast.unparse(node))
    facts.add(magics.facts)
    facts.lists_by_timestamp |= bool(LISTS_BY_TIMESTAMP.search(source[:TEXT_MAX]))
    return facts
