"""Packs a *run*, many messages of one class, as one item: `[*header, class id, all their fields]`.

Most messages hold a few small immutable values, and many are sent in a row. `tell` reads the fields
of such a message, which makes a copy, and the fields of many messages are packed together later. A
message then costs a fraction of packing it alone. The function that reads the fields is generated
for each class at the first use. Messages with other values are packed by `Encoder.pack`.

The *leaves* (`LEAVES`) are the types that msgpack packs without conversion: None, bool, int, float,
str and bytes.
"""

import keyword
from collections.abc import Callable
from functools import lru_cache
from typing import Any, NamedTuple

from holon_transports.codec.classes.checks import LEAVES
from holon_transports.codec.classes.shapes import Shape

# Fields of one run, at both ends. A higher value gives fewer items; but more messages are accepted
# before their bytes are counted, and a hostile peer can cause more work with a single byte.
FIELDS_MAX = 256
# Bytes or characters of a field. A message with a longer one is packed by itself, so that runs stay
# small.
CONTENT_MAX = 1024

# The types whose length is limited by `CONTENT_MAX`.
_SIZED = frozenset({str, bytes})


class MessageRun:
    """A batch of messages of one class, in order, and one list with the fields of all messages. A
    message without fields has the field None. `most` is 0 when the run is closed.
    """

    __slots__ = ("fields", "messages", "most", "put")

    def __init__(self, kind: RunKind, free_slots: int) -> None:
        self.fields: list[Any] = []
        self.messages: list[Any] = []
        self.put = kind.put
        self.most = min(kind.most, free_slots)  # messages that fit


# Adds a message to a run if the run is not full and all values of the message are simple and small.
# Returns whether the message was added. Never raises: packing the message by itself reports errors.
Put = Callable[[MessageRun, Any], bool]


class RunKind(NamedTuple):
    """The functions for runs of one class. `put` adds a message to a run, `take` returns the fields
    of a message that `put` would accept, else None. `most` is the number of messages in a run.
    """

    put: Put
    take: Callable[[Any], list[Any] | None]
    most: int


def kind_of(shape: Shape) -> RunKind | None:
    """Return the functions for a message class, or None if runs never accept its messages."""
    names = [field.name for field in shape.fields]
    if shape.kind != "record" or len(names) > FIELDS_MAX:
        return None
    if not all(name.isidentifier() and not keyword.iskeyword(name) for name in names):
        return None
    accepted = [check.leaves for check in shape.fresh_checks().values()]
    if not all(accepted):
        return None
    return _generated(tuple(f"message.{name}" for name in names), tuple(accepted))


def kind_of_values(cls: type) -> RunKind | None:
    """Return the functions for simple values that are no messages, such as numbers and texts."""
    if cls is type(None) or cls not in LEAVES:
        return None
    return _generated(("message",), (frozenset({cls}),))


@lru_cache  # every link asks for its classes, and compiling takes a millisecond
def _generated(sources: tuple[str, ...], accepted: tuple[frozenset[type], ...]) -> RunKind:
    """Generate the functions without a loop over the fields, which takes three times as long.

    `sources` are the expressions that read the fields, and `accepted` the types that each may have.
    """
    values = [f"f{index}" for index in range(len(sources))]
    reads = [f"{value} = {source}" for value, source in zip(values, sources, strict=True)]
    tests = [_condition(value, kinds) for value, kinds in zip(values, accepted, strict=True)]
    # Reading a field may run any code, including finalizers and signal handlers, and that code may
    # fill or close the run. So the run is checked last, and no object is created after the check.
    put = [
        "def put(run, message):",
        *_generate_checks(reads, tests, "False"),
        f" fields = ({', '.join(values or ['None'])},)",
        " messages = run.messages",
        " if len(messages) >= run.most: return False",
        " run.fields += fields",
        " messages.append(message)",
        " return True",
    ]
    take = [
        "def take(message):",
        *_generate_checks(reads, tests, "None"),
        f" return [{', '.join(values)}]",
    ]
    names: dict[str, Any] = {"NoneType": type(None)}
    exec("\n".join([*put, *take]), names)  # noqa: S102  # the names of fields are checked
    return RunKind(names["put"], names["take"], FIELDS_MAX // max(1, len(sources)))


def _generate_checks(reads: list[str], tests: list[str], otherwise: str) -> list[str]:
    """Return lines of code that read and test the fields, and return `otherwise` on a failure."""
    return [
        " try:",
        *(f"  {read}" for read in (reads or ["pass"])),
        f" except Exception: return {otherwise}",
        *(f" if not ({test}): return {otherwise}" for test in tests),
    ]


def _condition(value: str, kinds: frozenset[type]) -> str:
    """Return the code that tests whether the variable `value` has one of the types, and is
    short.
    """
    tests = [f"type({value}) is {kind.__name__}" for kind in sorted(kinds - _SIZED, key=_order)]
    tests += [
        f"type({value}) is {kind.__name__} and len({value}) <= {CONTENT_MAX}"
        for kind in sorted(kinds & _SIZED, key=_order)
    ]
    return " or ".join(tests)


def _order(kind: type) -> int:
    """Return the place of a type in the order of tests. The most likely type is tested first; a
    field that accepts floats mostly has one.
    """
    return (float, int, bool, str, bytes, type(None)).index(kind)
