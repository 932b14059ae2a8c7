"""Makes `docs/reference.md` from the public packages: their signatures and docstrings.

`make reference` writes it. The page has to be the same on every Python, so signatures show the
annotations of the source, and nothing is taken from classes of the standard library.
"""

from __future__ import annotations

import enum
import inspect
import re
from collections.abc import Iterator
from functools import cache, cached_property
from importlib import import_module
from pathlib import Path
from typing import Any

from holon_actors.flows import Flow

__all__ = ["PAGE", "written"]

PAGE = Path(__file__).parents[2] / "docs" / "reference.md"
PACKAGES = (
    "holon_actors.flows",
    "holon_actors.actors",
    "holon_actors.runtime",
    "holon_actors.mesh",
    "holon_actors.distributed",
    "holon_actors.distributed.consensus",
    "holon_actors.distributed.consensus.machines",
    "holon_actors.integrations.http",
    "holon_actors.integrations.grpc",
    "holon_actors.integrations.kafka",
    "holon_actors.integrations.redis",
    "holon_actors.testing",
    "holon_actors.testing.models",
    "holon_actors.blocking",
    "holon_actors.viz",
    "holon_actors.storage",
    "holon_actors.errors",
    "holon_transports",
    "holon_actors.compat.thespian",
    "holon_actors.compat.thespian.troupe",
    "holon_actors.compat.thespian.transient",
    "holon_actors.compat.thespian.initmsgs",
)
TITLE = """# API reference

Signatures and docstrings of all public names. `make reference` writes this page: do not edit it.

A name is imported from the package that it stands under. `holon_actors` has most of them too, so
that `from holon_actors import Actor, ActorSystem, Engine, flow, flows` is all that most programs
need. Combinators are called as `flows.map`, `flows.retry` and so on. Times are in seconds.
"""
_SECTION = re.compile(r"(Args|Returns|Raises|Yields|Attributes):")
_ENTRY = re.compile(r" {4}(\S.*?): (.*)")


def written() -> str:
    """The text of the page."""
    modules = [import_module(name) for name in PACKAGES]
    headings: dict[str, int] = {}
    parts = [TITLE, ""]
    contents = []
    for module in modules:
        links = []
        parts += [f"## {module.__name__}", _markdown(inspect.getdoc(module) or "")]
        for name in sorted(module.__all__, key=lambda name: (name.lower(), name)):
            if inspect.ismodule(getattr(module, name)):
                continue  # it has a section of its own
            parts += _entry(name, getattr(module, name))
            repeated = headings.get(name.lower(), 0)
            headings[name.lower()] = repeated + 1
            links.append(f"[{name}](#{name.lower()}{f'-{repeated}' if repeated else ''})")
        anchor = module.__name__.replace(".", "")
        contents.append(f"**[{module.__name__}](#{anchor})**: {', '.join(links)}")
    parts[1] = "\n\n".join(contents)
    return re.sub(r"\n{3,}", "\n\n", "\n\n".join(part.strip("\n") for part in parts)) + "\n"


def _entry(name: str, value: Any) -> Iterator[str]:
    yield f"### {name}"
    if isinstance(value, type):
        yield from _class(name, value)
    elif inspect.isroutine(value):
        yield _code(_signature(name, value))
        yield _markdown(inspect.getdoc(value) or "")
    elif isinstance(value, Flow):
        yield _code(re.sub(r"^<flow (.*)>$", r"\1", repr(value)))
        yield _markdown(value.meta.description or "")
    else:
        shown = _annotation(str(value))
        yield _code(f"{name}: {type(value).__name__}" if " at 0x" in shown else f"{name} = {shown}")


def _class(name: str, cls: type) -> Iterator[str]:
    if issubclass(cls, enum.Enum):
        yield _code(f"{name}: {', '.join(cls.__members__)}")
    else:
        constructor = _constructor(cls)
        bases = [base.__name__ for base in cls.__bases__ if base in _exported() or base in _ERRORS]
        kind = f"  # {' and '.join(bases)}" if bases else ""
        yield _code(f"{_signature(name, constructor) if constructor else f'class {name}'}", kind)
    yield _markdown(_documented(cls))
    yield "\n".join(_member(member, value) for member, value in _members(cls))


_WRAPPERS = (property, cached_property, classmethod, staticmethod)
_ERRORS = (Exception, TimeoutError, ConnectionError, ValueError, LookupError, OSError, RuntimeError)


@cache
def _exported() -> set[Any]:
    """Return the classes that have a heading of their own."""
    modules = [import_module(name) for name in PACKAGES]
    values = [getattr(module, name) for module in modules for name in module.__all__]
    return {value for value in values if isinstance(value, type)}


def _constructor(cls: type) -> Any:
    """Return the constructor that the project defines for a class, or None."""
    for each in cls.__mro__:
        for name in ("__init__", "__new__"):
            function = vars(each).get(name)
            if inspect.isfunction(function) and function.__module__.startswith("holon_"):
                return function
    return None


def _documented(cls: type) -> str:
    """Return the docstring of a class, but not one that `dataclass` or `NamedTuple` has made."""
    text = inspect.cleandoc(cls.__doc__ or "")
    return "" if text.startswith(f"{cls.__name__}(") else text


def _members(cls: type) -> Iterator[tuple[str, Any]]:
    """Yield public methods and properties, including those of bases without a heading."""
    seen = set()
    elsewhere = {each for base in cls.__mro__[1:] if base in _exported() for each in base.__mro__}
    for each in cls.__mro__:
        if not each.__module__.startswith("holon_") or each in elsewhere:
            continue
        for name, value in vars(each).items():
            if name.startswith("_") or name in seen:
                continue
            if hasattr(getattr(value, "fget", value), "__deprecated__"):
                continue
            if inspect.isfunction(value) or isinstance(value, _WRAPPERS):
                seen.add(name)
                yield name, value


def _member(name: str, value: Any) -> str:
    read = isinstance(value, property | cached_property)
    wrapped = (getattr(value, place, None) for place in ("fget", "func", "__func__"))
    function = next((each for each in wrapped if each is not None), value)
    title = name if read else _signature(name, function)
    first, *rest = _markdown(inspect.getdoc(function) or "").split("\n")
    return "\n".join(
        [f"- **`{title}`**" + (f": {first}" if first else "")]
        + [f"  {line}" if line else "" for line in rest]
    )


_RECEIVERS = ("self", "cls", "_cls")


def _signature(name: str, function: Any) -> str:
    signature = inspect.signature(function)
    shown: list[str] = []
    star = False
    parameters = list(signature.parameters.values())
    if "." in function.__qualname__ and parameters and parameters[0].name in _RECEIVERS:
        parameters.pop(0)
    for number, parameter in enumerate(parameters):
        if parameter.kind is parameter.KEYWORD_ONLY and not star:
            shown.append("*")
        star |= parameter.kind in (parameter.KEYWORD_ONLY, parameter.VAR_POSITIONAL)
        shown.append(_parameter(parameter))
        after = parameters[number + 1 : number + 2]
        if parameter.kind is parameter.POSITIONAL_ONLY and (
            not after or after[0].kind is not parameter.POSITIONAL_ONLY
        ):
            shown.append("/")
    returned = _annotation(signature.return_annotation)
    arrow = "" if returned in ("", "None", "Any") or name[:1].isupper() else f" -> {returned}"
    awaited = "async " if inspect.iscoroutinefunction(function) else ""
    return f"{awaited}{name}({', '.join(shown)}){arrow}"


def _parameter(parameter: inspect.Parameter) -> str:
    stars = {parameter.VAR_POSITIONAL: "*", parameter.VAR_KEYWORD: "**"}.get(parameter.kind, "")
    annotation = _annotation(parameter.annotation)
    typed = f"{stars}{parameter.name}" + (f": {annotation}" if annotation else "")
    if parameter.default is parameter.empty:
        return typed
    default = parameter.default
    text = getattr(default, "__name__", None) or repr(default)
    if isinstance(default, enum.Enum):
        text = f"{type(default).__name__}.{default.name}"
    elif text.startswith(("_", "<")):
        text = "..."
    return f"{typed} = {text}" if annotation else f"{typed}={text}"


def _annotation(annotation: Any) -> str:
    if annotation is inspect.Signature.empty:
        return ""
    text = annotation if isinstance(annotation, str) else inspect.formatannotation(annotation)
    return re.sub(r"\b(?:[a-z_]+\.)+(?=[A-Z])", "", text)


def _code(text: str, kind: str = "") -> str:
    """Format a signature as a block. Long signatures get a line for each parameter."""
    if len(text) > 96 and "(" in text:
        head, _, rest = text.partition("(")
        inside, _, tail = rest.rpartition(")")
        lines = re.split(r", (?![^\[(]*[\])])", inside)
        text = f"{head}(\n" + "".join(f"    {line},\n" for line in lines) + f"){tail}"
    return f"```python\n{text}{kind}\n```"


def _markdown(text: str) -> str:
    """Convert a docstring to Markdown: sections such as `Raises:` become lists."""
    lines: list[str] = []
    section = False
    for line in text.splitlines():
        if _SECTION.fullmatch(line):
            section = True
            lines += [f"**{line}**", ""]
        elif section and (entry := _ENTRY.fullmatch(line)):
            name = entry[1] if "`" in entry[1] else f"`{entry[1]}`"
            lines.append(f"- {name}: {entry[2]}")
        elif section and line.startswith("        "):
            lines.append(f"  {line.strip()}")
        else:
            section = section and not line
            lines.append(line)
    return "\n".join(lines)


if __name__ == "__main__":
    PAGE.write_text(written())
