"""Finds out which module an import statement of a flow file means.

A *flow file* is a Python file that the user has named, as in `load_flow(path)`. Like a script, it
may import its *neighbours*, the files of its directory, by their plain names:
`from place import NAME`. Two flow files can have different neighbours of that name, and
`sys.modules` can hold only one `place`. The module of a neighbour therefore has a name of its own,
such as `north.place`, and the import is compiled as if the file had `from north.place import NAME`.
That also holds for imports in functions, which run later, and leaves other importers of a `place`
alone.
"""

import ast
import re
import sys
from collections.abc import Iterator
from importlib.machinery import FileFinder, SourceFileLoader, all_suffixes
from pathlib import Path
from typing import Any

from holon_actors.flows.from_file.naming import name_module, places_of, root_of

# These names always mean the standard library. `import holon_actors` needs them, so a neighbour
# such as `types.py` that hid one would break the file as a script too. Such a neighbour is meant to
# be imported with its package, as `package.types`.
_ALWAYS_STANDARD = frozenset(sys.builtin_module_names) | frozenset(
    """
    abc ast codecs collections contextlib contextvars copy dataclasses dis encodings enum functools
    importlib inspect io keyword linecache operator os re reprlib site stat token tokenize types
    typing warnings weakref
    """.split()  # noqa: SIM905  # A list literal would fill a page.
)

_IMPORTS = re.compile(r"^.*\bimport\b.*$", re.MULTILINE)


def with_neighbours(source: bytes, file: Path) -> ast.Module | None:
    """Return the syntax tree of a module whose imports name the neighbours of `file`, or None if
    ordinary imports do the same.
    """
    text = source.decode(errors="replace").replace("\\\n", " ")
    words = re.findall(r"\w+", " ".join(_IMPORTS.findall(text)))
    near = _names_near(file).intersection(words) if words else None
    if not near:  # Most files end here, without being parsed.
        return None
    try:
        tree = ast.parse(source, str(file))
    except SyntaxError, ValueError:  # The ordinary import reports the error.
        return None
    names = {top: neighbour(file, top) for top in near.intersection(_imported(tree))}
    renamed = {top: name for top, name in names.items() if name is not None}
    if not renamed:
        return None
    _Renaming(renamed).visit(tree)
    return ast.fix_missing_locations(tree)


def neighbour(file: Path, top: str) -> str | None:
    """Return the name of the module that `import top` means in `file`, or None if it means what it
    means everywhere.
    """
    # Beside a flow file in a checkout of Holon there is another `holon_actors`, with other classes.
    if top in _ALWAYS_STANDARD or top == __name__.partition(".")[0]:
        return None
    usual_places = places_of(top)
    place = _neighbour_place(file, top, usual_places)
    if place is None:
        return None
    if usual_places is not None:
        # The file itself, or a directory without `__init__.py`, does not hide an installed module.
        is_bare_directory = place.is_dir() and not (place / "__init__.py").is_file()
        if place in usual_places or place == file or is_bare_directory:
            return None
    return name_module(place)


def _neighbour_place(file: Path, top: str, ordinary: set[Path] | None) -> Path | None:
    """Return the path of the neighbour named `top`, or None. `ordinary` has the paths at which an
    ordinary import finds that name.
    """
    directory = file.parent
    if not (directory / "__init__.py").is_file():
        return _module_in(directory, top)
    # The file is in a package, so the modules beside that package come first. A module in the
    # file's own directory has a plain name only when the file runs as a script. So such a module
    # does not hide an installed one.
    beside = _module_in(root_of(file), top)
    here = Path.cwd()
    if beside is not None:
        return beside
    if ordinary is None or any(place.parent == here for place in ordinary):
        return _module_in(directory, top)
    return None


def _module_in(directory: Path, name: str) -> Path | None:
    # The finder is a new one, because the cached finders of `sys.path` may not have seen the latest
    # files.
    spec = FileFinder(str(directory), (SourceFileLoader, all_suffixes())).find_spec(name)
    if spec is None:
        return None
    return Path((spec.submodule_search_locations or [spec.origin or ""])[0])


def _names_near(file: Path) -> set[str]:
    """Return the names, without endings, of all entries beside a file or its outermost package."""
    names: set[str] = set()
    for directory in {file.parent, root_of(file)}:
        try:
            names.update(path.name.partition(".")[0] for path in directory.iterdir())
        except OSError:
            pass  # An unreadable directory has no modules to import.
    return names


def _imported(tree: ast.Module) -> Iterator[str]:
    """Yield the first parts of the names in absolute imports."""
    for node in ast.walk(tree):
        match node:
            case ast.Import(names=names):
                yield from (alias.name.partition(".")[0] for alias in names)
            case ast.ImportFrom(module=str(module), level=0):
                yield module.partition(".")[0]


class _Renaming(ast.NodeTransformer):
    """Replaces the first part of the names in absolute imports."""

    def __init__(self, names: dict[str, str]) -> None:
        self._names = names

    def visit_ImportFrom(self, node: ast.ImportFrom) -> ast.ImportFrom:
        if node.level == 0 and node.module is not None:
            node.module = self._renamed(node.module)
        return node

    def visit_Import(self, node: ast.Import) -> list[ast.Import]:
        aliases = [new for alias in node.names for new in self._aliases(alias)]
        # All fields are copied: from Python 3.15 on, one of them says whether the import is lazy.
        fields: Any = dict(ast.iter_fields(node))
        statements = (ast.Import(**(fields | {"names": [alias]})) for alias in aliases)
        return [ast.copy_location(statement, node) for statement in statements]

    def _aliases(self, alias: ast.alias) -> list[ast.alias]:
        top, dot, _rest = alias.name.partition(".")
        if top not in self._names:
            return [alias]
        renamed = ast.alias(self._renamed(alias.name), alias.asname or top)
        if alias.asname or not dot:
            return [renamed]
        # `import place.north` binds `place`, once both modules are loaded.
        return [renamed, ast.alias(self._names[top], top)]

    def _renamed(self, name: str) -> str:
        top, dot, rest = name.partition(".")
        return f"{self._names.get(top, top)}{dot}{rest}"
