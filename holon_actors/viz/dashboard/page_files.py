"""The files of the page. Its stylesheets are served as one file, and so are its scripts, as fifty
requests would take a browser longer than everything else.

The scripts are ES modules that use `import { a, b }`, `import * as a`, and `export` in front of a
function, class or constant. They have no import cycles.
"""

from __future__ import annotations

import re
from pathlib import Path

__all__ = ["page_files"]

PAGE = Path(__file__).parent / "page"
_STYLES = ("base", "layout", "actors", "panels", "views", "calls", "cluster", "store")
_IMPORT = re.compile(r'^import (?:\* as )?(\w+|\{[^}]*\}) from "(.+)";$', re.MULTILINE)
_EXPORT = re.compile(r"^export ((?:async function|function|class|const) (\w+))", re.MULTILINE)
_TYPES = {".html": "text/html", ".js": "text/javascript", ".svg": "image/svg+xml"}


def page_files() -> dict[str, tuple[bytes, str]]:
    """Return the content and the media type of each file, by the path of its URL."""
    files = {
        f"/{path.relative_to(PAGE).as_posix()}": (path.read_bytes(), _TYPES[path.suffix])
        for path in PAGE.rglob("*")
        if path.suffix in _TYPES  # desktops and editors leave files of their own
    }
    files["/"] = files.pop("/index.html")
    styles = b"".join((PAGE / "css" / f"{name}.css").read_bytes() for name in _STYLES)
    modules: dict[Path, str] = {}
    _add_module(PAGE / "js" / "main.js", modules)
    script = "".join(modules.values()).encode()
    return files | {"/page.css": (styles, "text/css"), "/page.js": (script, _TYPES[".js"])}


def _add_module(path: Path, modules: dict[Path, str]) -> str:
    """Add a module after those that it imports. Returns the constant that has its exports."""

    def imported(found: re.Match[str]) -> str:
        return f"const {found[1]} = {_add_module(path.parent / found[2], modules)};"

    path = path.resolve()
    name = re.sub(r"\W", "$", f"/{path.parent.name}/{path.stem}")
    if path not in modules:
        text = _IMPORT.sub(imported, path.read_text(encoding="utf-8"))
        exports = ", ".join(each for _, each in _EXPORT.findall(text))
        body = _EXPORT.sub(r"\1", text)
        modules[path] = f"const {name} = (() => {{\n{body}return {{ {exports} }};\n}})();\n"
    return name
