"""Matches the names that one class has in different processes.

A file that is run as a script is the module `__main__`, while a worker loads it under a name that
depends on its place. So a class is matched by its qualified name and the end of its file's path.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable
from functools import lru_cache
from itertools import takewhile
from pathlib import PurePath
from typing import TypeVar

C = TypeVar("C", bound=type)

_MAIN = "__main__"
_SCRIPT = re.compile(r"__main__(?:\((.*)\))?")


def _path_of(cls: type) -> tuple[str, ...]:
    """Return the parts of the path of a class's module, as in an import. A notebook has none."""
    file = getattr(sys.modules.get(cls.__module__), "__file__", None)
    return _parts_of(file) if isinstance(file, str) and not file.startswith("<") else ()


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
    return f"{_MAIN}({'/'.join(_path_of(cls)[-2:])}).{cls.__qualname__}"


def is_script_name(name: str) -> bool:
    """Return whether a name is one of `script_name`."""
    return name.startswith(f"{_MAIN}(")


def closest(name: str, classes: Iterable[C]) -> C | None:
    """Return the class that another process means by a name. Returns None if there is none, or if
    classes of several files match equally well.
    """
    scores = {
        cls: score
        for cls in classes
        if name.endswith(f".{cls.__qualname__}")
        and (score := _score(name.removesuffix(f".{cls.__qualname__}"), cls)) is not None
    }
    most = max(scores.values(), default=0)
    best = {_path_of(cls): cls for cls, score in scores.items() if score == most}
    return best.popitem()[1] if len(best) == 1 else None


def in_same_file(name: str, classes: Iterable[C]) -> C | None:
    """Like `closest`, for a class of a script in either process. Its file must have the same name
    in both, unless neither has a file.
    """

    def agrees(cls: type) -> bool:
        theirs = _parts_in(name.removesuffix(f".{cls.__qualname__}"))
        is_script = is_script_name(name) or cls.__module__ == _MAIN
        return is_script and tuple(theirs[-1:]) == _path_of(cls)[-1:]

    return closest(name, filter(agrees, classes))


def same_named(name: str, classes: Iterable[type]) -> list[type]:
    """Return the classes that have the qualified name in `name`, in whatever module: those of the
    file whose path agrees best. Returns none if several files agree equally well.
    """
    scores = {
        cls: (len(cls.__qualname__), _common(_parts_in(name.removesuffix(ending)), _path_of(cls)))
        for cls in classes
        if name.endswith(ending := f".{cls.__qualname__}")
    }
    most = max(scores.values(), default=None)
    best = [cls for cls, score in scores.items() if score == most]
    return best if len(set(map(_path_of, best))) == 1 else []


def _parts_in(module: str) -> list[str]:
    script = _SCRIPT.fullmatch(module)
    return module.split(".") if script is None else re.findall("[^/]+", script[1] or "")


def _common(theirs: list[str], ours: tuple[str, ...]) -> int:
    pairs = zip(reversed(theirs), reversed(ours), strict=False)
    return len(list(takewhile(lambda pair: pair[0] == pair[1], pairs)))


def _score(module: str, cls: type) -> int | None:
    """Return how many parts at the ends of two paths agree, or None if the modules differ."""
    script = _SCRIPT.fullmatch(module)
    theirs, ours = _parts_in(module), _path_of(cls)
    common = _common(theirs, ours)
    is_script = cls.__module__ == _MAIN
    if script is None and not is_script:
        return common if common == len(theirs) else None
    has_no_file = not theirs or (is_script and not ours)
    return common if common or has_no_file or (script is not None and is_script) else None
