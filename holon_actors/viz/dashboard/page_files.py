"""Loads the files of the dashboard's page, and bundles them.

The stylesheets are served as one file, and so are the scripts, because fifty requests would take a
browser longer than everything else. The bundler is minimal. It knows only `import { a, b }`,
`import * as a`, and `export` in front of a function, class or constant, and no import cycles.
"""

import re
from pathlib import Path

PAGE = Path(__file__).parent / "page"
_STYLES = ("base", "layout", "actors", "panels", "views", "calls", "cluster", "store", "keys")
_IMPORT = re.compile(r'^import (?:\* as )?(\w+|\{[^}]*\}) from "(.+)";$', re.MULTILINE)
_EXPORT = re.compile(r"^export ((?:async function|function|class|const) (\w+))", re.MULTILINE)
_TYPES = {".html": "text/html", ".js": "text/javascript", ".svg": "image/svg+xml"}


def page_files() -> dict[str, tuple[bytes, str]]:
    """Return the content and the media type of each file, by the path of its URL."""
    files = {}
    for path in PAGE.rglob("*"):
        if path.suffix in _TYPES:  # desktops and editors leave files of their own
            url_path = f"/{path.relative_to(PAGE).as_posix()}"
            files[url_path] = path.read_bytes(), _TYPES[path.suffix]
    files["/"] = files.pop("/index.html")
    styles = b"".join((PAGE / "css" / f"{name}.css").read_bytes() for name in _STYLES)
    modules: dict[Path, str] = {}
    _add_module(PAGE / "js" / "main.js", modules)
    script = "".join(modules.values()).encode()
    return files | {"/page.css": (styles, "text/css"), "/page.js": (script, _TYPES[".js"])}


def _add_module(path: Path, modules: dict[Path, str]) -> str:
    """Add the script of a JavaScript module to `modules`, after the modules that it imports.

    The script runs the module in a function, and puts its exports in a constant. Returns the name
    of that constant.
    """

    def replace_import(statement: re.Match[str]) -> str:
        names, file = statement.groups()
        return f"const {names} = {_add_module(path.parent / file, modules)};"

    path = path.resolve()
    name = re.sub(r"\W", "$", f"/{path.parent.name}/{path.stem}")
    if path not in modules:
        text = _IMPORT.sub(replace_import, path.read_text(encoding="utf-8"))
        exports = ", ".join(export for _, export in _EXPORT.findall(text))
        body = _EXPORT.sub(r"\1", text)
        modules[path] = f"const {name} = (() => {{\n{body}return {{ {exports} }};\n}})();\n"
    return name
