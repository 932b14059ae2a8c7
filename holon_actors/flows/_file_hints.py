"""Explains why a file has no flows: it is not Python, or they are skipped when it is loaded.

These are guesses for error messages. They are made after a file could not be used, so that no file
is refused for its name.
"""

from __future__ import annotations

import ast
import json
from collections.abc import Iterator
from pathlib import Path

GUARD = '`if __name__ == "__main__"`'

_NOTEBOOK = (
    "a Jupyter notebook; export it as a .py file, as `jupyter nbconvert --to script {name}` does"
)
_BY_ENDING = {
    ".csv": "a CSV table",
    ".ipynb": _NOTEBOOK,
    ".json": "JSON data",
    ".jsonl": "JSON lines",
    ".md": "Markdown",
    ".pyc": "compiled Python; pass its .py file instead",
    ".sh": "a shell script",
    ".toml": "TOML settings",
    ".tsv": "a table",
    ".txt": "plain text",
    ".yaml": "YAML data",
    ".yml": "YAML data",
}
_BY_BEGINNING = {
    b"\xff\xfe": "text in UTF-16; save it as UTF-8",
    b"\xfe\xff": "text in UTF-16; save it as UTF-8",
    b"PK\x03\x04": "a zip archive",
    b"\x1f\x8b": "a compressed file",
    b"\x7fELF": "a compiled program",
    b"%PDF": "a PDF document",
}


def other_kind(path: Path) -> str | None:
    """Return what the file at `path` seems to be, or None if it may be Python."""
    try:
        data = path.read_bytes()
    except OSError:
        return None
    by_beginning = (kind for begin, kind in _BY_BEGINNING.items() if data.startswith(begin))
    kind = next(by_beginning, None) or _json_kind(data) or _BY_ENDING.get(path.suffix.lower())
    return None if kind is None else kind.format(name=path.name)


def guarded_flows(source: str) -> list[str]:
    """Return the names of the flows that a file defines only when it runs as the main program."""
    return [
        name
        for statement in ast.parse(source).body
        if isinstance(statement, ast.If) and _is_guard(statement.test)
        for inner in statement.body
        for name in _flows_defined_by(inner)
    ]


def _json_kind(data: bytes) -> str | None:
    try:
        content = json.loads(data)
    except (ValueError, RecursionError):
        return None
    if isinstance(content, dict) and "nbformat" in content:
        return _NOTEBOOK
    return "JSON data" if isinstance(content, dict | list) else None


def _is_guard(test: ast.expr) -> bool:
    return isinstance(test, ast.Compare) and {"__name__", "__main__"} == {
        getattr(side, "id", getattr(side, "value", None)) for side in (test.left, *test.comparators)
    }


def _flows_defined_by(statement: ast.stmt) -> Iterator[str]:
    match statement:
        case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
            if any(map(_names_flow, statement.decorator_list)):
                yield name
        case ast.Assign(targets=[ast.Name(id=name)], value=value):
            if _names_flow(value):
                yield name


def _names_flow(expression: ast.expr) -> bool:
    names = {getattr(n, "id", getattr(n, "attr", None)) for n in ast.walk(expression)}
    return not names.isdisjoint({"flow", "flows"})
