"""Generates the table of lazy names from the imports of the packages, for `make names`."""

import ast
from pathlib import Path

ROOT = Path(__file__).parents[2]
TABLE = ROOT / "holon_actors" / "util" / "lazy_name_table.py"

HEAD = '''"""Where each name is defined that a package loads on first use. See `lazy_names`.

`make names` generates this file from the imports in each package's `__init__.py`. Do not edit it.
"""

# By package and name: the module. If the name is another there, that follows after a colon.
HOMES: dict[str, dict[str, str]] = {
'''


def lazy_packages():
    """Yield the name and the source of each package that loads names on first use."""
    for top in (ROOT / "holon_actors", ROOT / "transports" / "holon_transports"):
        for path in sorted(top.rglob("__init__.py")):
            source = path.read_text()
            if "holon_actors.util.lazy_names import" in source:
                yield ".".join(path.parent.relative_to(top.parent).parts), source


def homes_in(source):
    """Return the entries of the table for one package."""
    homes = {}
    for node in ast.walk(ast.parse(source)):
        if not isinstance(node, ast.ImportFrom) or not node.module.startswith("holon_"):
            continue
        if node.module == "holon_actors.util.lazy_names":
            continue
        for alias in node.names:
            name = alias.asname or alias.name
            homes[name] = node.module if name == alias.name else f"{node.module}:{alias.name}"
    return homes


def table_source():
    """Return the text that the table's file should have."""
    lines = []
    for package, source in lazy_packages():
        lines.append(f'    "{package}": {{')
        lines += [f'        "{name}": "{home}",' for name, home in sorted(homes_in(source).items())]
        lines.append("    },")
    return HEAD + "\n".join(lines) + "\n}\n"


if __name__ == "__main__":
    TABLE.write_text(table_source())
