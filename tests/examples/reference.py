"""Makes the pages in `docs/reference/` from the public packages: their signatures and docstrings.

`make reference` writes them. A page has to be the same on every Python, so signatures show the
annotations of the source, and nothing is taken from classes of the standard library.
"""

from __future__ import annotations

import enum
import inspect
import re
import textwrap
from collections.abc import Iterator
from functools import cache, cached_property
from importlib import import_module
from pathlib import Path
from types import UnionType
from typing import Any, Union, get_args, get_origin

from holon_actors.flows import Flow
from tests.examples import command_reference
from tests.examples.metrics_table import metrics_page

__all__ = ["DIRECTORY", "PACKAGES", "written"]

DIRECTORY = Path(__file__).parents[2] / "docs" / "reference"

# By file name: the title of the page, and its packages below `holon_actors`.
PAGES = {
    "flows": ("Flows", "flows"),
    "actors": ("Actors", "actors"),
    "runtime": ("Engine", "runtime"),
    "jobs": ("Jobs", "jobs"),
    "durable": ("Durable flows", "durable"),
    "serving": ("Serving", "serving", "trace_context"),
    "http": ("HTTP", "integrations.http"),
    "grpc": ("gRPC", "integrations.grpc"),
    "kafka": ("Kafka", "integrations.kafka"),
    "redis": ("Redis", "integrations.redis"),
    "django": ("Django", "integrations.django"),
    "agents": ("Agents", "integrations.pydantic_ai"),
    "mesh": ("Service mesh", "mesh"),
    "distributed": ("Coordinators and workers", "distributed"),
    "consensus": ("Raft", "distributed.consensus"),
    "machines": (
        "State machines",
        "distributed.consensus.machines",
        "distributed.consensus.machines.key_value",
    ),
    "testing": (
        "Testing and simulation",
        *("testing", "testing.models", "testing.stateful", "testing.strategies"),
    ),
    "blocking": ("Blocking API", "blocking"),
    "viz": ("Debugger, dashboard and metrics", "viz"),
    "storage": ("Storage", "storage"),
    "errors": ("Base errors", "errors"),
    "transports": ("Transports", "holon_transports"),
    "thespian": (
        "Thespian compatibility",
        "compat.thespian",
        *(f"compat.thespian.{name}" for name in ("troupe", "transient", "initmsgs")),
    ),
}
PACKAGES = {
    page: tuple(name if name.startswith("holon_") else f"holon_actors.{name}" for name in names)
    for page, (_, *names) in PAGES.items()
}

# The names that most programs need: the page of each, and what it is for.
MAIN_NAMES = {
    "flow": ("flows", "Turn a function into a flow."),
    "Flow": ("flows", "A typed function that you can compose, inspect and serve."),
    "context": ("flows", "Pass values to every stage of a call."),
    "FlowInputError": ("flows", "An input does not match the flow's type hints."),
    "Engine": ("runtime", "Run flows concurrently, with limits and timeouts."),
    "ErrorRecovery": ("runtime", "Let an engine retry failed executions."),
    "ResourceLimits": ("runtime", "Limit the CPU and memory that an engine uses."),
    "DurableEngine": ("durable", "Run flows as jobs that survive their process."),
    "Schedule": ("durable", "Create a job at each time of a cron expression."),
    "Entity": ("durable", "An actor that is addressed by key, with state in a store."),
    "Actor": ("actors", "The base class of your actors."),
    "ActorSystem": ("actors", "Spawn actors, and connect to other nodes."),
    "ActorRef": ("actors", "Send messages to an actor with `tell` and `ask`."),
    "message": ("actors", "Define a message that can be sent to other nodes."),
    "Request": ("actors", "Declare the type of a message's reply."),
    "Supervisor": ("actors", "Restart child actors that fail."),
    "HttpServer": ("http", "Serve flows over HTTP."),
    "HttpClient": ("http", "Call flows over HTTP."),
    "GrpcServer": ("grpc", "Serve flows over gRPC."),
    "KafkaRunner": ("kafka", "Run a flow on the records of a topic."),
    "RedisStreamConsumer": ("redis", "Run a flow on the entries of a stream."),
    "MeshNode": ("mesh", "Offer flows as services."),
    "Router": ("mesh", "Call services, with load balancing and retries."),
    "Coordinator": ("distributed", "Distribute jobs across workers."),
    "CoordinatorClient": ("distributed", "Submit jobs from another process."),
    "Worker": ("distributed", "Run the tasks of a coordinator."),
    "RaftGroup": ("consensus", "Replicate a state machine."),
    "HolonError": ("errors", "The base class of Holon's errors."),
}
INTRODUCTION = """# API reference

These pages have the signatures and docstrings of all public names, by package.
Times are in seconds.

## Main names

Most programs need only the following names. You can import all of them from `holon_actors`,
along with [`flows`](flows.md), which has combinators such as `flows.map` and `flows.retry`.
"""
GENERATED = "<!-- `make reference` writes this page from the docstrings. Do not edit it. -->"
WIDTH = 120
_SECTION = re.compile(r"(Args|Returns|Raises|Yields|Attributes):")
_ENTRY = re.compile(r" {4}(\S.*?): (.*)")


def written() -> dict[str, str]:
    """Return the text of each page, by its file name."""
    pages = {"index": _index(), **{page: _page(page) for page in PAGES}}
    pages["commands"] = command_reference.page(_wrapped)
    texts = {name: "\n\n".join(part.strip("\n") for part in page) for name, page in pages.items()}
    texts["metrics"] = metrics_page()
    return {
        f"{name}.md": re.sub(r"\n{3,}", "\n\n", f"{text}\n\n{GENERATED}\n")
        for name, text in texts.items()
    }


def _index() -> Iterator[str]:
    yield INTRODUCTION
    rows = [
        f"| [`{name}`]({page}.md#{_anchor(_headings(page)[PACKAGES[page][0], name])}) | {use} |"
        for name, (page, use) in MAIN_NAMES.items()
    ]
    yield "\n".join(["| Name | Use |", "|---|---|", *rows])
    yield "## Packages"
    yield "Import any other name from the package under which it is listed."
    yield "\n".join(
        _wrapped(f"- [{title}]({page}.md): {', '.join(f'`{name}`' for name in PACKAGES[page])}")
        for page, (title, *_) in PAGES.items()
    )


def _page(page: str) -> Iterator[str]:
    yield f"# {PAGES[page][0]} API"
    for package in PACKAGES[page]:
        module = import_module(package)
        own = {name: text for (home, name), text in _headings(page).items() if home == package}
        yield f"## {package}"
        yield _markdown((inspect.getdoc(module) or "").partition("\n\nPYTEST_DONT_REWRITE")[0])
        yield _wrapped(", ".join(f"[{name}](#{_anchor(text)})" for name, text in own.items()))
        for name, heading in own.items():
            yield f"### {heading}"
            yield from _entry(name, getattr(module, name))


@cache
def _headings(page: str) -> dict[tuple[str, str], str]:
    """Return the heading of each name of a page, by package and name. No two have the same anchor,
    as GitHub and MkDocs would number them differently.
    """
    headings: dict[tuple[str, str], str] = {}
    shown = set()
    for package in PACKAGES[page]:
        module = import_module(package)
        for name in sorted(module.__all__, key=lambda name: (name.lower(), name)):
            value = getattr(module, name)
            if inspect.ismodule(value) or (name, id(value)) in shown:
                continue
            shown.add((name, id(value)))
            is_taken = _anchor(name) in map(_anchor, headings.values())
            kind = "function" if inspect.isroutine(value) else package.rpartition(".")[2]
            headings[package, name] = f"{name} ({kind})" if is_taken else name
    return headings


def _anchor(heading: str) -> str:
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def _wrapped(line: str, indent: str = "") -> str:
    indent = indent or ("  " if line.startswith("- ") else "")
    return textwrap.fill(
        line, WIDTH, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    )


def _entry(name: str, value: Any) -> Iterator[str]:
    if isinstance(value, type):
        yield from _class(name, value)
    elif inspect.isroutine(value):
        yield _code(_signature(name, value))
        yield _markdown(inspect.getdoc(value) or "")
    elif isinstance(value, Flow):
        yield _code(re.sub(r"^<flow (.*)>$", r"\1", repr(value)))
        yield _markdown(value.meta.description or "")
    else:
        members = get_args(value) if get_origin(value) in (Union, UnionType) else [value]
        shown = " | ".join(
            _annotation(each if isinstance(each, type) else str(each)) for each in members
        )
        if isinstance(value, frozenset):  # its order differs between processes
            shown = f"frozenset({sorted(value)})"
        text = f"{name}: {type(value).__name__}" if " at 0x" in shown else f"{name} = {shown}"
        yield _code(_wrapped(text, "    "))


def _class(name: str, cls: type) -> Iterator[str]:
    if issubclass(cls, enum.Enum):
        yield _code(_wrapped(f"{name}: {', '.join(cls.__members__)}", "    "))
    else:
        constructor = _constructor(cls)
        bases = [base.__name__ for base in cls.__bases__ if base in _exported() or base in _ERRORS]
        kind = f"  # {' and '.join(bases)}" if bases else ""
        yield _code(f"{_signature(name, constructor) if constructor else f'class {name}'}", kind)
    yield _markdown(_documented(cls))
    for member, value in _members(cls):
        yield from _member(name, member, value)


_WRAPPERS = (property, cached_property, classmethod, staticmethod)
_ERRORS = (Exception, TimeoutError, ConnectionError, ValueError, LookupError, OSError, RuntimeError)


@cache
def _exported() -> set[Any]:
    """Return the classes that have a heading of their own."""
    modules = [import_module(name) for names in PACKAGES.values() for name in names]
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


def _member(owner: str, name: str, value: Any) -> Iterator[str]:
    read = isinstance(value, property | cached_property)
    wrapped = (getattr(value, place, None) for place in ("fget", "func", "__func__"))
    function = next((each for each in wrapped if each is not None), value)
    yield f"#### {owner}.{name}"
    if not read:
        yield _code(_signature(name, function))
    yield _markdown(inspect.getdoc(function) or "")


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
    if (len(text) > 96 or len(text + kind) > WIDTH) and "(" in text:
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
            if line.startswith("- ") and lines and not lines[-1].startswith(("- ", " ")):
                lines.append("")  # MkDocs needs it before a list
            lines.append(line)
    return "\n".join(lines)


if __name__ == "__main__":
    for file, text in written().items():
        (DIRECTORY / file).write_text(text)
