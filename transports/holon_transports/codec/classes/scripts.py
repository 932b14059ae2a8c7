"""Matches the names that one class has in different processes.

A file that is run as a script is the module `__main__`, while a worker loads it under a name that
depends on its place. So a class is matched by its qualified name and the end of its file's path.
"""

import re
import sys
from collections.abc import Iterable
from functools import lru_cache
from pathlib import PurePath
from typing import Any

_MAIN = "__main__"
_SCRIPT = re.compile(r"__main__(?:\((?P<path>.*)\))?")


def _path_of(cls: type) -> tuple[str, ...]:
    """Return the parts of the path of a class's module, as in an import. A notebook has none."""
    file = getattr(sys.modules.get(cls.__module__), "__file__", None)
    if not isinstance(file, str) or file.startswith("<"):
        return ()
    return _parts_of(file)


@lru_cache(256)
def _parts_of(file: str) -> tuple[str, ...]:
    parts = PurePath(file).with_suffix("").parts
    return tuple(part for part in parts if part not in ("__init__", "/"))


def script_name(cls: type) -> str | None:
    """Return a name for a class of the main script that includes its directory and file, such as
    `__main__(shop/orders).Order`. Returns None for a class of another module.
    """
    if cls.__module__ != _MAIN:
        return None
    directory_and_file = "/".join(_path_of(cls)[-2:])
    return f"{_MAIN}({directory_and_file}).{cls.__qualname__}"


def is_script_name(name: str) -> bool:
    """Return whether a name is one of `script_name`."""
    return name.startswith(f"{_MAIN}(")


def closest[C: type](name: str, classes: Iterable[C]) -> C | None:
    """Return the class that another process means by a name. Returns None if there is none, or if
    classes of several files match equally well.
    """
    scores = {}
    for cls in classes:
        module = _module_in(name, cls)
        score = None if module is None else _score(module, cls)
        if score is not None:
            scores[cls] = score
    best = _best_of_one_file(scores)
    return best[-1] if best else None


def in_same_file[C: type](name: str, classes: Iterable[C]) -> C | None:
    """Like `closest`, for a class of a script in either process.

    Its file must have the same name in both, unless neither has a file.
    """

    def has_same_file_name(cls: type) -> bool:
        if not is_script_name(name) and cls.__module__ != _MAIN:
            return False
        their_path = _path_in(name.removesuffix(f".{cls.__qualname__}"))
        return their_path[-1:] == _path_of(cls)[-1:]

    return closest(name, filter(has_same_file_name, classes))


def same_named(name: str, classes: Iterable[type]) -> list[type]:
    """Return the classes that have the qualified name in `name`, in whatever module.

    They are those of the file whose path agrees best, or none if several files agree equally well.
    """
    scores = {}
    for cls in classes:
        module = _module_in(name, cls)
        if module is not None:
            # For "shop.Order.Line", the class `Order.Line` is a better match than a class `Line`.
            scores[cls] = (len(cls.__qualname__), _common_end(_path_in(module), _path_of(cls)))
    return _best_of_one_file(scores)


def _best_of_one_file[C: type](scores: dict[C, Any]) -> list[C]:
    """Return the classes with the highest score, or none if they are from several files."""
    highest = max(scores.values(), default=None)
    best = [cls for cls, score in scores.items() if score == highest]
    return best if len(set(map(_path_of, best))) == 1 else []


def _module_in(name: str, cls: type) -> str | None:
    """Return what precedes the qualified name of a class in `name`, or None if it has another."""
    ending = f".{cls.__qualname__}"
    return name.removesuffix(ending) if name.endswith(ending) else None


def _path_in(module: str) -> tuple[str, ...]:
    """Return the parts of a module's name, or of the path in a script's."""
    script = _SCRIPT.fullmatch(module)
    if script is None:
        return tuple(module.split("."))
    return tuple(re.findall("[^/]+", script["path"] or ""))


def _common_end(theirs: tuple[str, ...], ours: tuple[str, ...]) -> int:
    """Return how many parts at the ends of two paths agree."""
    count = 0
    for their_part, our_part in zip(reversed(theirs), reversed(ours), strict=False):
        if their_part != our_part:
            break
        count += 1
    return count


def _score(module: str, cls: type) -> int | None:
    """Return how well another process's `module` matches that of a class, or None if it cannot."""
    their_path = _path_in(module)
    our_path = _path_of(cls)
    common = _common_end(their_path, our_path)
    is_their_script = _SCRIPT.fullmatch(module) is not None
    is_our_script = cls.__module__ == _MAIN
    if not is_their_script and not is_our_script:
        return common if common == len(their_path) else None
    if is_their_script and is_our_script:
        return common
    # A script without a file, such as a notebook, may stand for any module.
    has_no_file = not their_path or (is_our_script and not our_path)
    return common if common or has_no_file else None
