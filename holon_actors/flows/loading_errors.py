"""The errors of loading a flow: one class for each mistake that the user can correct.

`kind` is a stable short word for programs; `source` is the file or module as the caller gave it.
"""

from typing import ClassVar

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.flows.loading_errors.FlowLoadError")
class FlowLoadError(HolonError):
    """A flow could not be loaded. Base class of all loading errors."""

    kind: ClassVar[str] = "not-loadable"

    def __init__(self, source: str, reason: str) -> None:
        self.source = source
        self.reason = reason
        super().__init__(f"{source}: {reason}")


@wire_named("holon_actors.flows.loading_errors.FlowFileNotFound")
class FlowFileNotFound(FlowLoadError, FileNotFoundError):
    """The file or module does not exist. Correct the path."""

    kind: ClassVar[str] = "file-not-found"


@wire_named("holon_actors.flows.loading_errors.FlowSyntaxError")
class FlowSyntaxError(FlowLoadError):
    """The file is not valid Python. `line` is the number of the offending line, or None."""

    kind: ClassVar[str] = "not-python"

    def __init__(self, source: str, error: SyntaxError) -> None:
        self.line = error.lineno
        place = f", line {error.lineno}" if error.lineno else ""
        super().__init__(source, f"not valid Python{place}: {error.msg}")


@wire_named("holon_actors.flows.loading_errors.FlowImportError")
class FlowImportError(FlowLoadError, ImportError):
    """The file raised an error while it was imported. The error is the cause; `line` is the line of
    the file where it happened, or None. `inner` is the location in a module that the file imports,
    if that module raised it.
    """

    kind: ClassVar[str] = "raised-on-import"

    def __init__(
        self, source: str, error: BaseException, line: int | None, inner: str | None = None
    ) -> None:
        self.line = line
        place = f", line {line}" if line else ""
        inner_place = f" ({inner})" if inner else ""
        cause = f"{type(error).__name__}: {error}{inner_place}"
        super().__init__(source, f"raised while loading{place}: {cause}")


@wire_named("holon_actors.flows.loading_errors.NoFlows")
class NoFlows(FlowLoadError, LookupError):
    """The file can be imported but defines no flow. Decorate a function with `@flow`."""

    kind: ClassVar[str] = "no-flows"

    def __init__(self, source: str, advice: str = "decorate a function with @flow") -> None:
        super().__init__(source, f"defines no flows; {advice}")


@wire_named("holon_actors.flows.loading_errors.AmbiguousFlow")
class AmbiguousFlow(FlowLoadError, LookupError):
    """The file has several flows, none is named like it, and the caller named none. `names` lists
    them.
    """

    kind: ClassVar[str] = "ambiguous"

    def __init__(self, source: str, names: tuple[str, ...]) -> None:
        self.names = names
        listed = ", ".join(names)
        advice = f"name one like the file, or select one with {source}:NAME"
        super().__init__(source, f"defines several flows; {advice}: {listed}")


@wire_named("holon_actors.flows.loading_errors.FlowNotFound")
class FlowNotFound(FlowLoadError, LookupError):
    """The file has no flow of this name. `names` lists its flows."""

    kind: ClassVar[str] = "flow-not-found"

    def __init__(
        self, source: str, name: str, names: tuple[str, ...], close: str | None, what: str
    ) -> None:
        self.name = name
        self.names = names
        hint = f"; did you mean {close!r}?" if close else ""
        there = f"available flows: {', '.join(names)}" if names else "it defines none"
        super().__init__(source, f"{what} {name!r}{hint} ({there})")
