"""The definitions in a source file: a digest of each, and the names that it uses.

A digest is made of the syntax tree, so it is the same in all versions of Python, and comments,
docstrings, layout and line numbers do not count. Nothing here imports or runs the user's code.

`fingerprint` uses this index to follow a flow's functions to the globals that they depend on.
"""

from __future__ import annotations

import ast
import dis
import warnings
from collections.abc import Iterator
from functools import cached_property, lru_cache
from hashlib import blake2b
from types import CodeType
from typing import Any, NamedTuple

Dotted = tuple[str, ...]  # a name and the attributes that follow it

_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
_NAMED = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
_COMPREHENSIONS = (ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)
_IGNORED_FIELDS = frozenset({"ctx", "is_lazy", "kind", "type_comment"})


class Import(NamedTuple):
    """What an import binds a name to: a module, or something in it."""

    level: int  # The number of leading dots of a relative import.
    target: Dotted


class Definition(NamedTuple):
    """A statement or a lambda."""

    digest: str
    uses: tuple[Dotted | Import, ...]  # The globals that it reads, and what it imports itself.


class SourceIndex:
    """The definitions of one file. It is empty if the file is not valid Python."""

    def __init__(self, text: bytes) -> None:
        # For each global name, the top-level statements that bind or change it.
        self.statements: dict[str, list[ast.stmt]] = {}
        # The imports by the name that they bind. Those of `from x import *` are under "*".
        self.imports: dict[str, list[Import]] = {}
        self._definitions: dict[ast.AST, Definition] = {}
        # Importing the file has shown its warnings already.
        with warnings.catch_warnings(action="ignore"):
            try:
                self.tree = ast.parse(text)
                self._code = compile(self.tree, "<source>", "exec", dont_inherit=True)
            except (SyntaxError, ValueError):
                self.tree = ast.parse("")
                self._code = compile("", "<source>", "exec")
        for statement in self.tree.body:
            if not _is_main_guard(statement):
                self._add(statement)

    def _add(self, statement: ast.stmt) -> None:
        """Index a top-level statement under each name that it imports, binds or changes."""
        for node in _in_scope(statement):
            for name, imported in _imports(node):
                self.imports.setdefault(name, []).append(imported)
        changed = (name for name in _changed(statement) if name in self.statements)
        for name in {*_bound(statement), *changed}:
            self.statements.setdefault(name, []).append(statement)

    def definition(self, node: ast.AST) -> Definition:
        """Return the digest of a node of this file, and what it uses."""
        if node not in self._definitions:
            uses = tuple(dict.fromkeys(_uses(node, {})))
            self._definitions[node] = Definition(digest(_text(node)), uses)
        return self._definitions[node]

    def function(self, code: CodeType) -> ast.AST | None:
        """Return the function of this file that compiles to `code`, or None if there is none."""
        same = [
            candidate
            for candidate in self._codes.get(code.co_qualname, ())
            if _is_same(candidate, code)
        ]
        if not same:
            return None
        closest = min(
            same, key=lambda candidate: abs(candidate.co_firstlineno - code.co_firstlineno)
        )
        nodes = self._functions.get((closest.co_name, closest.co_firstlineno), [])
        if len(nodes) > 1:
            # Several lambdas start in this line. Of those whose text contains the code, the
            # innermost one comes last.
            nodes = [node for node in nodes if _contains(node.body, closest)] or nodes
        return nodes[-1] if nodes else None

    @cached_property
    def _codes(self) -> dict[str, list[CodeType]]:
        """The code objects that the file compiles to, by their qualified names."""
        by_name: dict[str, list[CodeType]] = {}
        for code in nested(self._code):
            by_name.setdefault(code.co_qualname, []).append(code)
        return by_name

    @cached_property
    def _functions(self) -> dict[tuple[str, int], list[Any]]:
        """The nodes of functions and lambdas, by name and first line (decorators included)."""
        by_name: dict[tuple[str, int], list[Any]] = {}
        for node in ast.walk(self.tree):
            if isinstance(node, _FUNCTIONS):
                first = [*getattr(node, "decorator_list", ()), node][0]
                by_name.setdefault((getattr(node, "name", "<lambda>"), first.lineno), []).append(
                    node
                )
        return by_name


@lru_cache(maxsize=256)
def index_of(text: bytes) -> SourceIndex:
    """Return the index of a file with this text."""
    return SourceIndex(text)


def digest(text: str) -> str:
    """Return 16 hexadecimal digits."""
    return blake2b(text.encode("utf-8", "backslashreplace"), digest_size=8).hexdigest()


@lru_cache(maxsize=4096)
def code_digest(code: CodeType) -> str:
    """Return a digest of bytecode, without its place. It depends on the version of Python."""
    names = code.co_names, code.co_varnames, code.co_freevars, code.co_argcount
    return digest(f"{code.co_code.hex()} {names} {_text(code.co_consts)}")


def nested(code: CodeType) -> Iterator[CodeType]:
    """Yield a code object and all those within it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from nested(constant)


def _is_same(one: CodeType, other: CodeType) -> bool:
    return code_digest(one) == code_digest(other) or _steps(one) == _steps(other)


def _steps(code: CodeType) -> list[tuple[str, str]]:
    """Return the instructions without imports, which the loader of flow files rewrites."""
    steps: list[tuple[str, str]] = []
    for inner in nested(code):
        is_importing = False
        for step in dis.get_instructions(inner):
            if step.opname == "IMPORT_NAME":
                del steps[-2:]  # These have loaded the import's level and its list of names.
                is_importing = True
            elif step.opname not in ("EXTENDED_ARG", "NOP"):
                is_importing &= step.opname.startswith(("IMPORT_", "STORE_", "SWAP", "POP_TOP"))
                is_plain = step.opcode not in dis.hasjrel and not isinstance(step.argval, CodeType)
                if not is_importing:
                    operand = _text(step.argval) if is_plain else ""
                    steps.append((step.opname, operand))
    return steps


def _contains(node: ast.expr, code: CodeType) -> bool:
    """Return whether the instructions of some code come from within the text of a node."""
    start = (node.lineno, node.col_offset)
    end = (node.end_lineno or 0, node.end_col_offset or 0)
    places = [
        (line, column)
        for line, _, column, end_column in code.co_positions()
        if line and column and end_column
    ]
    return bool(places) and start <= max(places) < end and start <= places[-1]


def _text(value: Any) -> str:
    """Return a text of a syntax tree or a constant that is the same in all versions of Python."""
    match value:
        case ast.Constant():
            return _text(value.value)
        case ast.JoinedStr():  # Versions of Python split the literal parts differently.
            parts = (
                part.value if isinstance(part, ast.Constant) else f"\0{_text(part)}\0"
                for part in value.values
            )
            return f"f{''.join(map(str, parts))!a}"
        case ast.AST():
            # Empty fields are left out, as newer versions have more of them.
            fields = (
                f"{name}={_text(field)}"
                for name, field in sorted(ast.iter_fields(value))
                if name not in _IGNORED_FIELDS and field is not None and field != []
            )
            return f"{type(value).__name__}({','.join(fields)})"
        case list() | tuple():
            return f"[{','.join(_text(part) for part in value if not _is_docstring(part))}]"
        case frozenset():
            return f"{{{','.join(sorted(map(_text, value)))}}}"
        case CodeType():
            return code_digest(value)
    return hex(value) if type(value) is int else ascii(value)


def _is_docstring(node: object) -> bool:
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)


def _is_main_guard(statement: ast.stmt) -> bool:
    match statement:
        case ast.If(test=ast.Compare(left=ast.Name(id="__name__"), ops=[ast.Eq()]), orelse=[]):
            return True
    return False


def _in_scope(node: ast.AST) -> Iterator[ast.AST]:
    """Yield a node and those within it, but not the insides of functions and classes."""
    yield node
    if not isinstance(node, (*_FUNCTIONS, ast.ClassDef, *_COMPREHENSIONS)):
        for child in ast.iter_child_nodes(node):
            yield from _in_scope(child)


def _bound(statement: ast.AST) -> Iterator[str]:
    """Yield the names that a statement binds, except by imports."""
    for node in _in_scope(statement):
        if isinstance(node, _NAMED):
            yield node.name
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            yield node.id


def _changed(statement: ast.stmt) -> Iterator[str]:
    """Yield each `x` of `x[...] = ...`, `x.a = ...`, `x.add(...)` and `@x.register`."""
    for node in _in_scope(statement):
        targets: list[ast.expr] = getattr(node, "decorator_list", [])
        if isinstance(node, ast.Expr):
            targets = [node.value]
        elif isinstance(node, ast.Subscript | ast.Attribute) and isinstance(node.ctx, ast.Store):
            targets = [node]
        for target in targets:
            base = target.func if isinstance(target, ast.Call) else target
            if isinstance(base, ast.Subscript | ast.Attribute) and isinstance(base.value, ast.Name):
                yield base.value.id


def _imports(node: ast.AST) -> Iterator[tuple[str, Import]]:
    if isinstance(node, ast.Import):
        for alias in node.names:
            parts = tuple(alias.name.split("."))
            # `import a.b` binds the package `a`, but `import a.b as c` binds the module itself.
            target = parts if alias.asname else parts[:1]
            yield alias.asname or parts[0], Import(0, target)
    elif isinstance(node, ast.ImportFrom):
        module = tuple(node.module.split(".")) if node.module else ()
        for alias in node.names:
            target = module if alias.name == "*" else (*module, alias.name)
            yield alias.asname or alias.name, Import(node.level, target)


def _uses(node: ast.AST, local: dict[str, Import | None]) -> Iterator[Dotted | Import]:
    """Yield what a node uses from outside. `local` has the names of the scopes around it."""
    dotted = _dotted(node)
    if dotted is not None:
        if dotted[0] not in local:
            yield dotted
            return
        imported = local[dotted[0]]
        if imported is not None:
            yield Import(imported.level, imported.target + dotted[1:])
        return
    inner = {**local, **_locals(node)} if isinstance(node, _FUNCTIONS + _COMPREHENSIONS) else local
    for name, field in sorted(ast.iter_fields(node)):
        # The defaults and decorators of a function are evaluated in the scope around it.
        is_outside = isinstance(node, _FUNCTIONS) and name != "body"
        scope = local if is_outside else inner
        children = field if isinstance(field, list) else [field]
        for child in children:
            if isinstance(child, ast.AST):
                yield from _uses(child, scope)


def _dotted(node: ast.AST) -> Dotted | None:
    """Return `("a", "b")` for the expression `a.b`, and None for one that is no dotted name."""
    if isinstance(node, ast.Attribute):
        base = _dotted(node.value)
        return None if base is None else (*base, node.attr)
    return (node.id,) if isinstance(node, ast.Name) else None


def _locals(scope: ast.AST) -> dict[str, Import | None]:
    """Return the local names of a scope, each with its import if an import binds it."""
    names: dict[str, Import | None] = {}
    declared: list[str] = []
    for child in ast.iter_child_nodes(scope):
        names.update(dict.fromkeys(_bound(child)))
        for node in _in_scope(child):
            names.update(_imports(node))
            if isinstance(node, ast.arg):
                names[node.arg] = None
            elif isinstance(node, ast.Global):
                declared += node.names
    return {name: imported for name, imported in names.items() if name not in declared}
