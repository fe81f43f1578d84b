"""Finds the functions that differ between a git revision and the work tree, for `reitos impact --diff`.

Given a revision, main() prints {"functions": [PATTERN...], "not_analyzed": [TEXT...]} or {"error": TEXT}.
Definitions are compared by name rather than by line, so the trace may be of either version.
"""

import ast
import json
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

GIT_TIMEOUT_S = 120
TOP_LEVEL = "<module>"
C_TOKEN = re.compile(r"""/\*.*?\*/ | //[^\n]* | ^[ \t]*\#(?:\\\n|/\*.*?\*/|[^\n])*
                         | "(?:\\.|[^"\\\n])*" | '(?:\\.|[^'\\\n])*' | \w+ | \S""", re.M | re.S | re.X)
IPYTHON_LINE = re.compile(r"^([ \t]*)((?:[\w, ]+=[ \t]*)?[%!][^=\s].*)$", re.M)

Definitions = dict[str, list[str]]  # qualified name -> normalized text of each definition


def run_git(*arguments: str, folder: Path | None = None) -> bytes:
    done = subprocess.run(["git", *arguments], cwd=folder, stdin=subprocess.DEVNULL, capture_output=True,
                          timeout=GIT_TIMEOUT_S, check=False)
    if done.returncode:
        raise OSError(done.stderr.decode(errors="replace").strip().partition("\n")[0] or "git failed")
    return done.stdout


class FunctionSplitter(ast.NodeTransformer):
    """Moves the body of each function into `definitions`.

    Calls in decorators and default values stay, because the enclosing code runs them. The rest is
    removed, so that adding a function does not change its module.
    """

    def __init__(self, definitions: Definitions) -> None:
        self.definitions = definitions
        self.scope: list[str] = []

    def visit_Expr(self, node: ast.Expr) -> ast.AST | None:
        return None if isinstance(node.value, ast.Constant) else node  # drops docstrings

    def visit_ClassDef(self, node: ast.ClassDef) -> ast.AST:
        self.scope.append(node.name)
        self.generic_visit(node)
        self.scope.pop()
        return node

    def visit_FunctionDef(self, node: ast.FunctionDef | ast.AsyncFunctionDef) -> ast.AST | None:
        self.scope.append(node.name)
        self.generic_visit(node)
        self.definitions[".".join(self.scope)].append(ast.dump(node))
        self.scope.pop()
        computed = [value for value in (*node.args.defaults, *node.args.kw_defaults, *node.decorator_list)
                    if value and any(isinstance(part, ast.Call) for part in ast.walk(value))]
        return ast.Expr(ast.Tuple(computed, ast.Load())) if computed else None

    visit_AsyncFunctionDef = visit_FunctionDef


def split_python(source: bytes | str) -> Definitions:
    definitions: Definitions = defaultdict(list)
    top_level = FunctionSplitter(definitions).visit(ast.parse(source))
    definitions[TOP_LEVEL] += map(ast.dump, top_level.body)
    return definitions


def split_notebook(source: bytes) -> Definitions:
    definitions: Definitions = defaultdict(list)
    for cell in json.loads(source)["cells"] if source else ():
        if cell["cell_type"] != "code":
            continue
        text = "".join(cell["source"])
        without_magics = IPYTHON_LINE.sub(lambda line: f"{line[1]}magic({line[2]!r})", text)
        for attempt in text, without_magics, f"magic({text!r})":  # the last is for other languages
            try:
                parts = split_python(attempt)
            except SyntaxError:
                continue
            for name, texts in parts.items():
                definitions[name] += texts
            break
    return definitions


def find_c_name(head: list[str]) -> str | None:
    """Returns the name of the function that the tokens before a top-level brace declare."""
    if head[-1:] != [")"] or "=" in head:
        return None
    depth = 0
    for index, token in enumerate(head):
        depth += (token == "(") - (token == ")")
        if token.isidentifier() and head[index + 1] == "(" and head[index + 2] != "*" \
                and (depth == 0 or head[index - 1] == "*") and not token.startswith("__attribute"):
            return token
    return None


def split_c(source: bytes) -> Definitions:
    definitions: Definitions = defaultdict(list)
    tokens: list[str] = []
    name, depth = None, 0
    for token in C_TOKEN.findall(source.decode("utf-8-sig", "replace").replace("\r\n", "\n")):
        if token.startswith(("/*", "//")):
            continue
        if token == "{" and depth == 0:
            name = find_c_name(tokens)
        depth += (token == "{") - (token == "}")
        tokens.append(token.strip())
        if depth == 0 and (token == ";" or token.lstrip().startswith("#") or (token == "}" and name)):
            definitions[name or TOP_LEVEL].append(" ".join(tokens))
            name, tokens = None, []
    if depth or tokens:
        raise SyntaxError("unbalanced braces")
    return definitions


def compare_file(path: str, old: bytes, new: bytes) -> Iterator[str]:
    """Yields a pattern for each changed function."""
    suffix = Path(path).suffix
    split = {".py": split_python, ".ipynb": split_notebook}.get(suffix, split_c)
    before, after = split(old), split(new)
    changed = {name for name in {*before, *after} if before[name] != after[name]}
    if suffix in (".c", ".h") and TOP_LEVEL in changed:  # a macro, type or variable that any function may use
        changed = {*before, *after} - {TOP_LEVEL}
    # The code of cells and headers is recorded under other file names.
    prefix = "" if suffix in (".ipynb", ".h") else f"{path}:"
    yield from (prefix + name for name in sorted(changed))


def find_changes(revision: str) -> dict[str, list[str]]:
    root = Path(run_git("rev-parse", "--show-toplevel").decode(errors="surrogateescape").rstrip("\n"))
    try:
        tree = run_git("rev-parse", "--verify", "--end-of-options", revision + "^{tree}").decode().strip()
    except OSError:
        raise OSError(f"{revision} is not a git revision") from None
    fields = run_git("diff", "--name-status", "--no-renames", "-z", tree, "--", folder=root) \
        .decode(errors="surrogateescape").split("\0")
    functions: list[str] = []
    not_analyzed: list[str] = []
    for status, path in zip(fields[::2], fields[1::2], strict=False):
        if not path.endswith((".py", ".ipynb", ".c", ".h")):
            not_analyzed.append(path)
            continue
        try:
            old = b"" if status == "A" else run_git("cat-file", "blob", f"{tree}:{path}", folder=root)
            new = b"" if status == "D" else (root / path).read_bytes()
            functions += compare_file(path, old, new)
            if path.endswith(".h") and split_c(old)[TOP_LEVEL] != split_c(new)[TOP_LEVEL]:
                not_analyzed.append(f"{path} (declarations and macros)")
        except (OSError, SyntaxError, ValueError, LookupError, TypeError, RecursionError) as error:
            functions += [] if path.endswith((".ipynb", ".h")) else [f"{path}:*"]
            not_analyzed.append(f"{path} ({error})")
    return {"functions": functions, "not_analyzed": not_analyzed}


def main() -> None:
    try:
        print(json.dumps(find_changes(sys.argv[1])))
    except (OSError, subprocess.TimeoutExpired) as failure:
        print(json.dumps({"error": str(failure)}))
