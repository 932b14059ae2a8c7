"""Parses YAML into the values that JSON has.

YAML 1.1 and 1.2 read some plain scalars differently: `no` is false or a string, `012` is 10 or 12.
Such a scalar stays a string, and a note reports that; the types of a flow make a number or a truth
value of it. Keys are always text, as written. The values are built from the parser's events,
without recursion.

An *anchor* (`&name`) names a value, and an *alias* (`*name`) repeats it.
"""

import re
from collections.abc import Callable, Iterator
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any

from holon_actors.cli.errors import InputRejected
from holon_actors.cli.formats.json_text import number_reader
from holon_actors.errors import MissingExtra

_CONSTANTS = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
}
_INTEGER = re.compile(r"[-+]?(0|[1-9][0-9]*)")
_HEXADECIMAL = re.compile(r"0x[0-9a-fA-F]+")
_FLOAT = re.compile(r"[-+]?(?=\.?[0-9])(0|[1-9][0-9]*)?\.([0-9]+([eE][-+][0-9]+)?)?")
_NOT_FINITE = re.compile(r"[-+]?\.(inf|Inf|INF)|\.(nan|NaN|NAN)")
# Plain scalars on which YAML 1.1 and 1.2 disagree.
_UNCLEAR = re.compile(
    r"yes|no|on|off|[-+]?(0[0-9_]+|0o[0-7]+|0b[01_]+|[0-9][0-9_]*(\.[0-9_]*)?([eE][-+]?[0-9]+)?)",
    re.IGNORECASE,
)

_TAG = "tag:yaml.org,2002:"
_DEPTH_MAX = 500
_NOTES_MAX = 3


def parse_yaml(text: str, where: str, *, exact: bool = False) -> tuple[Any, tuple[str, ...]]:
    """Return the value of a YAML document, and notes on unclear parts.

    Raises InputRejected that names `where`, line and column; MissingExtra without PyYAML.
    """
    try:
        import yaml  # noqa: PLC0415
    except ImportError as error:
        raise MissingExtra("yaml", "reading YAML") from error

    builder = _Builder(where, number_reader(exact=exact), values_max=1_000 + 10 * len(text))
    try:
        for event in yaml.parse(text, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader)):
            builder.take(event)
    except yaml.MarkedYAMLError as error:
        problem = ", ".join(part for part in (error.context, error.problem) if part)
        raise InputRejected(where, f"not YAML: {problem}{_place(error.problem_mark)}") from error
    except yaml.YAMLError as error:
        raise InputRejected(where, f"not YAML: {error}") from error
    if builder.documents == 0:
        raise InputRejected(where, "not YAML: empty")
    return builder.result, tuple(builder.notes())


@dataclass
class _OpenCollection:
    """A list or mapping whose end has not come yet."""

    value: list[Any] | dict[str, Any]
    anchor: str | None
    values_before: int  # `_Builder.values` before this collection started
    key: str | None = None  # in a mapping, the key whose value comes next
    merged: list[dict[str, Any]] = field(default_factory=list)  # the mappings of `<<` keys


class _Builder:
    """Builds a value from the parser's events.

    `values` counts the values built so far, and each alias counts as a copy of its anchor. The
    count is limited to `values_max`, so that a small file cannot expand to fill the memory.
    """

    def __init__(self, where: str, parse_float: Callable[[str], float], values_max: int) -> None:
        self.documents = 0
        self.result: Any = None
        self.values = 0
        self.values_max = values_max
        self._where = where
        self._parse_float = parse_float
        self._open: list[_OpenCollection] = []  # the outermost comes first
        # For each anchor: its value, and the number of values within that.
        self._anchors: dict[str, tuple[Any, int]] = {}
        self._unclear: list[tuple[int, str]] = []  # the line and the text of each unclear scalar

    def notes(self) -> Iterator[str]:
        """Yield a line for each of the first unclear values."""
        for line, text in self._unclear[:_NOTES_MAX]:
            yield (
                f'line {line}: {text} is read as the string "{text}", because YAML versions '
                "disagree on it; quote it, or write it as in JSON"
            )
        if len(self._unclear) > _NOTES_MAX:
            yield f"{len(self._unclear) - _NOTES_MAX} more values like these"

    def take(self, event: Any) -> None:
        """Take the next event of the parser."""
        match type(event).__name__:
            case "DocumentStartEvent":
                self.documents += 1
                if self.documents > 1:
                    raise self._rejected(event, "a second document starts")
            case "ScalarEvent":
                self._take_scalar(event)
            case "AliasEvent":
                self._take_alias(event)
            case "SequenceStartEvent" | "MappingStartEvent":
                self._start(event)
            case "SequenceEndEvent" | "MappingEndEvent":
                self._end(event)

    def _take_scalar(self, event: Any) -> None:
        parent = self._open[-1] if self._open else None
        if parent is not None and type(parent.value) is dict and parent.key is None:
            parent.key = event.value
            if parent.key in parent.value:
                raise self._rejected(event, f"duplicate key {event.value!r}")
            return
        self._check_tag(event, "str")
        # `implicit[0]` is true for a plain scalar, whose type follows from its text.
        value = self._plain(event) if event.implicit[0] else event.value
        self._count(event, 1)
        self._add(event, value, 1, event.anchor)

    def _take_alias(self, event: Any) -> None:
        if event.anchor not in self._anchors:
            # The error does not repeat the name, which may be a password without quotes.
            raise self._rejected(event, "an alias has no value yet: quote text that starts with *")
        value, count = self._anchors[event.anchor]
        self._count(event, count)
        self._add(event, deepcopy(value), count, None)

    def _start(self, event: Any) -> None:
        self._check_tag(event, "seq", "map")
        if len(self._open) == _DEPTH_MAX:
            raise self._rejected(event, "nested too deeply")
        if self._open and type(self._open[-1].value) is dict and self._open[-1].key is None:
            raise self._rejected(event, "a key is a list or a mapping")
        self._count(event, 1)
        new: list[Any] | dict[str, Any] = [] if "Sequence" in type(event).__name__ else {}
        self._open.append(_OpenCollection(new, event.anchor, self.values - 1))

    def _end(self, event: Any) -> None:
        ended = self._open.pop()
        if type(ended.value) is dict:
            for base in ended.merged:
                for key, value in base.items():
                    ended.value.setdefault(key, value)
        self._add(event, ended.value, self.values - ended.values_before, ended.anchor)

    def _add(self, event: Any, value: Any, count: int, anchor: str | None) -> None:
        """Add a value to the innermost open collection, or make it the result if there is none."""
        if anchor is not None:
            self._anchors[anchor] = value, count
        if not self._open:
            self.result = value
            return
        parent = self._open[-1]
        if type(parent.value) is list:
            parent.value.append(value)
            return
        assert type(parent.value) is dict
        if parent.key is None:
            raise self._rejected(event, "a key is an alias")
        if parent.key == "<<":
            bases = value if type(value) is list else [value]
            if not all(type(base) is dict for base in bases):
                raise self._rejected(event, "<< needs a mapping")
            parent.merged += bases
        else:
            parent.value[parent.key] = value
        parent.key = None

    def _plain(self, event: Any) -> Any:
        """Return the value of a string without quotes."""
        text: str = event.value
        if text in _CONSTANTS:
            return _CONSTANTS[text]
        try:
            if _INTEGER.fullmatch(text):
                return int(text)
            if _HEXADECIMAL.fullmatch(text):
                return int(text, 16)
            if _NOT_FINITE.fullmatch(text):
                raise ValueError(f"{text} is not a JSON number")
            if _FLOAT.fullmatch(text):
                return self._parse_float(text)
        except ValueError as error:
            raise self._rejected(event, str(error)) from error
        if _UNCLEAR.fullmatch(text):
            self._unclear.append((event.start_mark.line + 1, text))
        return text

    def _count(self, event: Any, more: int) -> None:
        self.values += more
        if self.values > self.values_max:
            raise self._rejected(event, f"aliases expand to more than {self.values_max} values")

    def _check_tag(self, event: Any, *allowed: str) -> None:
        if event.tag not in (None, "!", *(_TAG + name for name in allowed)):
            raise self._rejected(event, f"the tag {event.tag!r} is unknown")

    def _rejected(self, event: Any, reason: str) -> InputRejected:
        return InputRejected(self._where, f"not YAML: {reason}{_place(event.start_mark)}")


def _place(mark: Any) -> str:
    return "" if mark is None else f" at line {mark.line + 1} column {mark.column + 1}"
