"""The digests of source files and of bytecode, for `fingerprint`.

A file's digest is made of its syntax tree, so it is the same in all versions of Python, and
comments, docstrings, layout and line numbers do not count. Nothing here runs the user's code.
"""

import ast
import warnings
from functools import lru_cache
from hashlib import blake2b
from types import CodeType
from typing import Any, NamedTuple

_IGNORED_FIELDS = frozenset({"ctx", "is_lazy", "kind", "type_comment"})


class Import(NamedTuple):
    """A module that a file imports, or something in that module."""

    level: int  # The number of leading dots of a relative import.
    names: tuple[str, ...]  # The parts of the dotted name.


class ParsedFile(NamedTuple):
    """A file without its block `if __name__ == "__main__"`, which a worker does not run."""

    digest: str
    imports: tuple[Import, ...]
    functions: frozenset[str]  # The names of its top-level `def` statements.
    main_lines: frozenset[int]  # The lines of that block.


@lru_cache(maxsize=1024)
def parse_file(text: bytes) -> ParsedFile:
    """Return what counts of a file with this text. Raises `SyntaxError` and `ValueError`."""
    with warnings.catch_warnings(action="ignore"):  # Importing the file has shown them already.
        tree = ast.parse(text)
    main_lines: set[int] = set()
    for block in filter(_is_main_guard, tree.body):
        main_lines.update(range(block.lineno, (block.end_lineno or 0) + 1))
    tree.body = [statement for statement in tree.body if not _is_main_guard(statement)]
    imports: list[Import] = []
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            imports += [Import(0, tuple(alias.name.split("."))) for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            module = node.module.split(".") if node.module else []
            imports += [Import(node.level, (*module, alias.name)) for alias in node.names]
    functions = frozenset(
        node.name for node in tree.body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    )
    return ParsedFile(digest(_text(tree.body)), tuple(imports), functions, frozenset(main_lines))


def digest(text: str) -> str:
    """Return 16 hexadecimal digits."""
    return blake2b(text.encode("utf-8", "backslashreplace"), digest_size=8).hexdigest()


@lru_cache(maxsize=4096)
def code_digest(code: CodeType) -> str:
    """Return a digest of bytecode, without its place. It depends on the version of Python."""
    names = code.co_names, code.co_varnames, code.co_freevars, code.co_argcount
    return digest(f"{code.co_code.hex()} {names} {_text(code.co_consts)}")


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
