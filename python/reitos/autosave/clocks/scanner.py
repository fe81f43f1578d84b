"""Adds the source of a cell or module to a Flow, the graph of where values go (flow.py).

Each expression becomes a node, and so does each *place*: a variable, a field or a function's result.
`a.take(b)` records that a may get the value of b. For `deadline = time.time() + 60`, _value() builds a SUM of a
call and a number, and _store() makes the place `deadline` take that sum.

A value *escapes* wherever no rule here follows it, as into a list or a string, and may then be a timestamp. A
*limit* is a comparison that may decide how much work is done. Calls and reads of attributes are only collected
here; links.py connects them once all code is scanned.
"""

from __future__ import annotations

import ast
import re
import sys
import types
from collections.abc import Hashable, Iterable, Iterator

from reitos.analysis.clock_functions import clock_in, clock_of
from reitos.autosave.clocks.flow import USER, Kind, Limit, Node
from reitos.autosave.clocks.limits import is_zero, last_name, may_limit_work
from reitos.autosave.clocks.links import ANY_KEY, CLASS, ENTRY, HOLDER, Call, Function, Links
from reitos.autosave.clocks.scopes import FUNCTIONS, AnyFunction, Namespace, Scope, assigned_in, function_scope
from reitos.state.common.reflection import class_name
from reitos.state.common.user_code import MAIN_MODULES

# What these return is as much a reading or a duration as what they get.
CONVERSIONS = {"float", "int", "round", "abs", "min", "max", "ceil", "floor", "timedelta", "Timedelta"}
CONVERTING_ATTRIBUTES = {"timestamp", "total_seconds", "seconds", "days"}
RECORD_TYPES = {"dict": ENTRY, "SimpleNamespace": HOLDER, "Namespace": HOLDER}
LISTING_FUNCTIONS = {"vars", "asdict", "astuple", "dump", "dumps"}
BUDGET_PARAMETER = re.compile(r"time_?out|budget|time_limit|max_time")
ORDERINGS = ast.Lt, ast.LtE, ast.Gt, ast.GtE


class Scanner:
    """Scans one cell or module, whose globals are `namespace`.

    `top` is the scope of the top-level code. Its `variables` are those that a later cell has reassigned.
    """

    def __init__(self, links: Links, namespace: Namespace, package: str, top: Scope) -> None:
        self._links = links
        self._flow = links.flow
        self._namespace = namespace
        self._package = package
        self._scope = self._top = top
        self._loop: ast.AST | None = None
        self._may_limit = True  # a comparison in the present expression

    def scan(self, statements: Iterable[ast.AST]) -> None:
        """Adds syntax nodes to the graph. The value of each expression among them escapes."""
        for node in statements:
            if isinstance(node, ast.expr):
                self._value(node).escapes = True
            else:
                self._statement(node)

    def _node(self, kind: Kind, *sources: Node) -> Node:
        node = Node(kind, self._package, loop=self._loop)
        for source in sources:
            node.take(source)
        return node

    def _field(self, kind: str, owner: str, name: str) -> Node:
        return self._flow.place((kind, owner), name, Kind.FIELD, self._package)

    # ---- statements ----

    def _statement(self, node: ast.AST) -> None:
        if isinstance(node, ast.Assign):
            for target in node.targets:
                self._assign(target, node.value)
        elif isinstance(node, ast.AnnAssign):
            if node.value is not None:
                self._assign(node.target, node.value)
        elif isinstance(node, ast.AugAssign):
            self._store(node.target, self._value(ast.BinOp(node.target, node.op, node.value)))
        elif isinstance(node, ast.Return) and node.value is not None:
            self._result(self._scope.key).take(self._value(node.value))
        elif isinstance(node, ast.If):
            self._test(node.test, _has_ordering(node.test) and may_limit_work(node))
            self.scan(node.body + node.orelse)
        elif isinstance(node, (ast.For, ast.AsyncFor, ast.While)):
            self._scan_loop(node)
        elif isinstance(node, FUNCTIONS):
            self._function(node, getattr(node, "name", ""))
        elif isinstance(node, ast.ClassDef):
            self._class(node)
        elif isinstance(node, (ast.Import, ast.ImportFrom)):
            self._import(node)
        elif isinstance(node, ast.Assert):
            self._test(node.test, False)
        elif isinstance(node, (ast.comprehension, ast.withitem)):
            self._bind_unknown(node)
        elif not isinstance(node, ast.Delete):
            self.scan(ast.iter_child_nodes(node))

    def _scan_loop(self, node: ast.For | ast.AsyncFor | ast.While) -> None:
        outer = self._loop
        self._loop = node
        if isinstance(node, ast.While):
            self._test(node.test, True)
        else:
            self.scan([node.iter])
            self._store(node.target, self._node(Kind.UNKNOWN))
        self.scan(node.body)
        self._loop = outer
        self.scan(node.orelse)

    def _bind_unknown(self, node: ast.comprehension | ast.withitem) -> None:
        """Scans a clause of a comprehension or `with`, whose targets get unknown values."""
        for child in ast.iter_child_nodes(node):
            if isinstance(getattr(child, "ctx", None), ast.Store):
                self._store(child, self._node(Kind.UNKNOWN))
            else:
                self.scan([child])

    def _test(self, test: ast.expr, may_limit: bool) -> None:
        """Scans a condition. Its comparisons count as limits only if `may_limit` is true."""
        outer = self._may_limit
        self._may_limit = may_limit
        self._value(test)
        self._may_limit = outer

    def _import(self, node: ast.Import | ast.ImportFrom) -> None:
        """Records an import, and connects the user's `from module import name` with the module's variable."""
        self._scope.add_import(node)
        module = sys.modules.get(getattr(node, "module", None) or "")
        if self._package == USER and type(module) is types.ModuleType:
            for alias in node.names:
                original = self._flow.place(id(vars(module)), alias.name, Kind.GLOBAL, USER)
                self._variable(alias.asname or alias.name).take(original)

    def _assign(self, target: ast.expr, value: ast.expr) -> None:
        """Scans `target = value`. Tuples, dicts and simple records are followed item by item."""
        name = last_name(target)
        pairs = _pair_up(target, value)
        if pairs is not None:
            for item_target, item in pairs:
                self._assign(item_target, item)
        elif not name:
            self._store(target, self._value(value))
        elif isinstance(value, ast.Lambda):
            self._function(value, name)
        elif isinstance(value, ast.Dict):
            for key, item in zip(value.keys, value.values, strict=True):
                self._store(ast.Subscript(target, key or ast.Constant(None)), self._value(item))
        elif isinstance(value, ast.Call) and last_name(value.func) in RECORD_TYPES:
            self.scan(value.args)
            self._links.plain_holders.add(name)
            for keyword in value.keywords:
                entry = self._field(RECORD_TYPES[last_name(value.func)], name, keyword.arg or "")
                entry.take(self._value(keyword.value))
        else:
            self._store(target, self._value(value))

    def _store(self, target: ast.AST, value: Node) -> None:
        """Makes `value` a source of the target's place. If the target has no place, the value escapes."""
        place = None
        if isinstance(target, ast.Name):
            place = self._variable(target.id)
        elif isinstance(target, ast.Attribute):
            place = self._assigned_attribute(target)
        elif isinstance(target, ast.Subscript):
            place = self._entry(target.value, target.slice)
        else:
            for part in ast.iter_child_nodes(target):
                self._store(part, self._node(Kind.UNKNOWN))
        if place is None:
            value.escapes = True
            return
        place.take(value)
        if self._loop is not None and value.kind is not Kind.SUM:
            place.renewed_in.append(self._loop)

    # ---- functions and classes ----

    def _result(self, scope: Hashable) -> Node:
        return self._flow.place(scope, "return", Kind.RESULT, self._package)

    def _function(self, node: AnyFunction, called: str, owner: str = "") -> None:
        """Registers a function for its callers, and scans its defaults and body.

        `called` is the name by which code calls it, which for __init__ is the class's name. `owner` is its
        class, if it is a method.
        """
        arguments = node.args
        body = node.body if isinstance(node.body, list) else [ast.Return(node.body)]
        positional = [each.arg for each in arguments.posonlyargs + arguments.args]
        names = positional + [each.arg for each in arguments.kwonlyargs]
        key = function_scope(self._namespace, getattr(node, "name", "<lambda>"), positional)
        parameters = {name: self._flow.place(key, name, Kind.LOCAL, self._package) for name in names}
        for name, default in _defaults_of(arguments):
            parameters[name].take(self._value(default))
        outer = self._scope
        outer_loop = self._loop
        scope = Scope(key, {*names, *assigned_in(body)}, outer, outer.owner, outer.receiver)
        decorators = {last_name(each) for each in getattr(node, "decorator_list", ())}
        is_method = bool(owner) and "staticmethod" not in decorators
        if is_method and positional:
            scope.owner = owner
            scope.receiver = positional.pop(0)
        result = None if called == owner else self._result(key)
        if result is not None and "property" in decorators:
            self._field(CLASS, owner, called).take(result)
        function = Function(self._package, [parameters[name] for name in positional], parameters, result)
        self._links.functions[called].append(function)
        self._scope = scope
        self._loop = None
        self.scan(body)
        self._scope = outer
        self._loop = outer_loop

    def _class(self, node: ast.ClassDef) -> None:
        """Scans a class. Without an __init__, its annotated fields are its constructor's parameters."""
        self._links.bases[node.name].update(map(last_name, node.bases))
        fields: dict[str, Node] = {}  # as of a dataclass
        for statement in node.body:
            if isinstance(statement, (ast.FunctionDef, ast.AsyncFunctionDef)):
                self._function(statement, node.name if statement.name == "__init__" else statement.name,
                               node.name)
            elif isinstance(statement, (ast.Assign, ast.AnnAssign)):
                target = statement.targets[0] if isinstance(statement, ast.Assign) else statement.target
                name = last_name(target)
                place = self._field(CLASS, node.name, name)
                if statement.value is not None:
                    place.take(self._default(statement.value))
                if isinstance(statement, ast.AnnAssign):
                    fields[name] = place
            else:
                self._statement(statement)
        if fields and not any(getattr(statement, "name", "") == "__init__" for statement in node.body):
            self._links.functions[node.name].append(Function(self._package, [*fields.values()], fields, None))

    def _default(self, value: ast.expr) -> Node:
        """Returns the node for a class attribute's value, which may be `field(default_factory=...)`."""
        if not isinstance(value, ast.Call) or last_name(value.func).lower() != "field":
            return self._value(value)
        for keyword in value.keywords:
            if keyword.arg != "default_factory":
                continue
            if isinstance(keyword.value, ast.Lambda):
                return self._value(keyword.value.body)
            return self._call(ast.Call(keyword.value, [], []))
        return self._node(Kind.BLANK)

    # ---- places ----

    def _variable(self, name: str) -> Node:
        """Returns the place of the variable that `name` means in the present scope."""
        passed: list[Hashable] = []
        for scope in self._scope.chain():
            is_visible = scope is not self._top or not passed  # a function sees the present globals instead
            if is_visible and name in scope.variables:
                place = self._flow.place(scope.key, name, Kind.LOCAL, self._package)
                for inner in passed:  # a closure's cell is found through any function that shares it
                    self._flow.places[inner, name] = place
                return place
            passed.append(scope.key)
        return self._flow.place(id(self._namespace), name, Kind.GLOBAL, self._package)

    def _module_variable(self, node: ast.Attribute) -> Node | None:
        """Returns the place for `module.name`, or None if the attribute is not a module's."""
        module = self._scope.object_of(node.value, self._namespace)
        if type(module) is not types.ModuleType:
            return None
        return self._flow.place(id(vars(module)), node.attr, Kind.GLOBAL, self._package)

    def _assigned_attribute(self, target: ast.Attribute) -> Node:
        """Returns the place that an assignment to an attribute writes."""
        module_variable = self._module_variable(target)
        owner = self._class_of(target.value) or self._known_class(target.value)
        if owner:
            return self._field(CLASS, owner, target.attr)
        if module_variable is not None:
            return module_variable
        return self._field(HOLDER, last_name(target.value), target.attr)

    def _class_of(self, node: ast.expr) -> str:
        """Returns the name of the enclosing class if the expression is `self`, or else an empty string."""
        if isinstance(node, ast.Name) and node.id == self._scope.receiver:
            return self._scope.owner
        return ""

    def _known_class(self, node: ast.expr) -> str:
        """Returns the class name of a global's value if the notebook defined the class, or else ""."""
        module, name = class_name(type(self._scope.object_of(node, self._namespace)))
        return name.rpartition(".")[2] if module in MAIN_MODULES else ""

    def _entry(self, holder: ast.expr, key: ast.expr) -> Node | None:
        """Returns the place for `holder[key]`, or None if the entry is not followed.

        In the user's code, entries with computed keys are data.
        """
        name = last_name(holder)
        if not name:
            return None
        if isinstance(key, ast.Constant) and isinstance(key.value, str):
            return self._field(ENTRY, name, key.value)
        if self._package != USER and isinstance(holder, ast.Attribute):
            return self._field(ENTRY, name, ANY_KEY)
        return None

    # ---- expressions ----

    def _value(self, node: ast.expr, is_whole: bool = True) -> Node:
        """Scans an expression, and returns its node. `is_whole` is false for x in `x.a`, `x[a]` and `x()`."""
        if is_whole and self._package == USER:
            self._flow.used_whole.add(last_name(node))
        if isinstance(node, (ast.Name, ast.Attribute)):
            return self._named(node)
        if isinstance(node, ast.Constant):
            literal = self._node(Kind.NUMBER if node.value and node.value != "inf" else Kind.BLANK)
            literal.is_zero = node.value == 0
            return literal
        if isinstance(node, ast.Subscript):
            self._value(node.value, False)
            self.scan([node.slice])
            return self._entry(node.value, node.slice) or self._node(Kind.UNKNOWN)
        if isinstance(node, ast.Call):
            return self._call(node)
        if isinstance(node, ast.BinOp) and isinstance(node.op, (ast.Add, ast.Sub)):
            return self._sum(Kind.SUM, [node], [])
        if isinstance(node, ast.BinOp) and isinstance(node.op, (ast.Mult, ast.Div, ast.FloorDiv)):
            return self._node(Kind.PRODUCT, self._value(node.left), self._value(node.right))
        if isinstance(node, ast.Compare):
            self._compare(node)
        elif isinstance(node, ast.BoolOp):
            return self._node(Kind.VALUE, *map(self._value, node.values))
        elif isinstance(node, ast.IfExp):
            self._test(node.test, False)
            return self._node(Kind.VALUE, self._value(node.body), self._value(node.orelse))
        elif isinstance(node, ast.NamedExpr):
            self._store(node.target, value := self._value(node.value))
            return value
        elif isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.Not):
            self._value(node.operand)
        elif isinstance(node, ast.Lambda):
            self._function(node, "<lambda>")
        else:
            self.scan(ast.iter_child_nodes(node))
        return self._node(Kind.UNKNOWN)

    def _named(self, node: ast.Name | ast.Attribute) -> Node:
        """Returns the node for a read of a variable or attribute, which may name a clock."""
        if last_name(node) == "inf":
            return self._node(Kind.BLANK)
        clock = clock_of(self._scope.object_of(node, self._namespace))
        if isinstance(node, ast.Attribute):
            clock = clock or clock_in(self._scope.object_of(node.value, self._namespace), node.attr)
        if clock is not None:
            function = self._node(Kind.VALUE)
            self._flow.clock_functions.append((function, clock))
            return function
        if isinstance(node, ast.Name):
            return self._variable(node.id)
        if variable := self._module_variable(node):
            return variable
        owner = self._value(node.value, False)
        if node.attr in CONVERTING_ATTRIBUTES:
            return owner
        owner.escapes = True
        if node.attr == "__dict__":
            self._note_listed(node.value)
        if own_class := self._class_of(node.value):
            read = self._links.read(self._package, own_class, node.attr)
            return self._flow.own_reads.setdefault((own_class, node.attr), self._node(Kind.VALUE, read))
        return self._links.read(self._package, self._known_class(node.value), node.attr)

    def _note_listed(self, node: ast.expr) -> None:
        """Records that the user's code reads all attributes of an object, as vars() does."""
        if self._package == USER:
            self._flow.listed.add(self._class_of(node) or last_name(node))

    def _sum(self, kind: Kind, added: list[ast.expr], subtracted: list[ast.expr]) -> Node:
        """Returns one node for nested additions and subtractions: `a - (b - c)` adds a and c."""
        total = self._node(kind)
        waiting = [(term, True) for term in added] + [(term, False) for term in subtracted]
        while waiting:
            term, is_added = waiting.pop()
            if isinstance(term, ast.BinOp) and isinstance(term.op, (ast.Add, ast.Sub)):
                is_right_added = is_added if isinstance(term.op, ast.Add) else not is_added
                waiting.append((term.left, is_added))
                waiting.append((term.right, is_right_added))
            elif isinstance(term, ast.UnaryOp) and isinstance(term.op, ast.USub):
                waiting.append((term.operand, not is_added))
            else:
                value = self._value(term)
                if is_added:
                    total.added.append(value)
                else:
                    total.subtracted.append(value)
                value.users.append(total)
        return total

    def _compare(self, node: ast.Compare) -> None:
        """Scans a comparison. An ordering such as `a < b` is treated like `a - b`, and may be a limit."""
        operands = [node.left, *node.comparators]
        for left, operator, right in zip(operands, node.ops, node.comparators, strict=False):
            if is_zero(right) or not isinstance(operator, ORDERINGS):
                comparison = self._value(left)
                self._value(right)
            else:
                comparison = self._sum(Kind.COMPARISON, [left], [right])
            if self._may_limit and isinstance(operator, ORDERINGS):
                self._add_limit(comparison)

    def _add_limit(self, node: Node) -> None:
        limit = self._node(Kind.COMPARISON, node)
        self._flow.limits.append(Limit(limit, self._scope.key, str(self._namespace.get("__name__"))))

    def _call(self, node: ast.Call) -> Node:
        """Scans a call, and returns the node of its result."""
        called = node.func
        arguments = node.args
        name = last_name(called)
        if name in CONVERSIONS:
            values = arguments[:1] if name == "round" else arguments + [each.value for each in node.keywords]
            return self._node(Kind.VALUE, *map(self._value, values))
        if isinstance(called, ast.Attribute):
            if name in CONVERTING_ATTRIBUTES:
                return self._value(called)
            if name == "get" and arguments:
                if entry := self._entry(called.value, arguments[0]):
                    return self._node(Kind.VALUE, entry, *map(self._value, arguments[1:]))
        if name in LISTING_FUNCTIONS and arguments:
            self._note_listed(arguments[0])
        result = self._node(Kind.VALUE)
        if name == "partial" and arguments:
            called, *arguments = arguments
            self._links.calls.append(self._describe(called, arguments, node.keywords, result))
            return self._node(Kind.UNKNOWN)
        self._flow.calls.setdefault(self._value(called, False), []).append(result)
        self._links.calls.append(self._describe(called, arguments, node.keywords, result))
        return result

    def _describe(self, called: ast.expr, arguments: list[ast.expr], keywords: list[ast.keyword],
                  result: Node) -> Call:
        """Scans a call's arguments, and returns its record. A keyword such as `timeout` is a limit."""
        names = [last_name(called)]
        if names == ["__init__"]:
            names = sorted(self._links.bases[self._scope.owner])
        elif isinstance(called, ast.Attribute) and self._module_variable(called):
            function = self._scope.object_of(called, self._namespace)
            if type(function) is types.BuiltinFunctionType:  # not one of ours that has its name
                names = []
        elif isinstance(called, ast.Attribute) and called.attr in ("append", "add", "put", "insert"):
            names = []
        named = {keyword.arg or "": self._value(keyword.value) for keyword in keywords}
        for name in filter(BUDGET_PARAMETER.search, named):
            self._add_limit(named[name])
        return Call(names, [self._value(argument) for argument in arguments], named, result)


def _defaults_of(arguments: ast.arguments) -> Iterator[tuple[str, ast.expr]]:
    """Yields the name and default of each parameter that has one."""
    positional = arguments.posonlyargs + arguments.args
    for parameter, default in zip(reversed(positional), reversed(arguments.defaults), strict=False):
        yield parameter.arg, default
    for parameter, keyword_default in zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True):
        if keyword_default is not None:
            yield parameter.arg, keyword_default


def _pair_up(target: ast.expr, value: ast.expr) -> list[tuple[ast.expr, ast.expr]] | None:
    """Returns each target with its value for an assignment like `a, b = x, y`, and otherwise None."""
    if not isinstance(target, ast.Tuple) or not isinstance(value, ast.Tuple):
        return None
    if len(target.elts) != len(value.elts):
        return None
    return list(zip(target.elts, value.elts, strict=True))


def _has_ordering(test: ast.expr) -> bool:
    return any(isinstance(node, ORDERINGS) for node in ast.walk(test))
