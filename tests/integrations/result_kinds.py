"""Random result types, with values of them and the JSON that must be sent for each value.

The JSON is put together beside the value, without pydantic and without Holon.
"""

from __future__ import annotations

import dataclasses
import random
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from types import SimpleNamespace
from typing import Annotated, Any, Literal, NamedTuple, Optional, Union, get_origin

import pydantic
from pydantic import (
    AfterValidator,
    BaseModel,
    Field,
    PlainSerializer,
    RootModel,
    SecretStr,
    WrapSerializer,
    computed_field,
    field_serializer,
    model_serializer,
)
from typing_extensions import TypedDict

SECRET = "never sent"
STYLES = ("exact", "subclass", "dict", "object")

Sample = tuple[Any, Any]  # a value, and what is sent for it


@dataclass
class Kind:
    hint: Any
    sample: Callable[[], Sample]


@dataclass
class Member:
    """A field of a record. `sent_as` is None if it is excluded."""

    name: str
    kind: Kind
    hint: Any
    sent_as: str | None
    read_as: str


class Colour(Enum):
    RED = "red"


def _as_text(value: int) -> str:
    return f"#{value}"


def _wrapped(value: Any, handler: Any):  # a serializer without an annotation
    return handler(value)


def _wrapped_model(self: Any, handler: Any):  # as above
    return handler(self)


def _field_as_text(self: Any, value: int) -> str:
    return f"#{value}"


def _seven(self: Any) -> int:
    return 7


LEAVES: list[tuple[Any, Any, Any]] = [
    (int, 3, 3),
    (str, "text", "text"),
    (float, 1.5, 1.5),
    (bool, True, True),
    (date, date(2024, 2, 29), "2024-02-29"),
    (Decimal, Decimal("1.50"), "1.50"),
    (Colour, Colour.RED, "red"),
    (Literal["a", "b"], "b", "b"),
    (Any, {"any": [1]}, {"any": [1]}),
    (SecretStr, SecretStr(SECRET), "**********"),
    (Annotated[int, AfterValidator(lambda value: value)], 4, 4),
    (Annotated[int, PlainSerializer(_as_text)], 5, "#5"),
    (Annotated[int, PlainSerializer(_as_text, when_used="json")], 6, "#6"),
]


class Kinds:
    """Makes types from a seed. Records are returned in one of `styles`, each chosen anew."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self._count = 0
        self.styles: Sequence[str] = STYLES

    def result(self) -> Kind:
        """Return a type that has a record in it."""
        record = self._record(2)
        return self._around(record, 1) if self._random.random() < 0.6 else record

    def _name(self, prefix: str) -> str:
        self._count += 1
        return f"{prefix}{self._count}"

    def _any(self, depth: int) -> Kind:
        chance = self._random.random()
        if depth <= 0 or chance < 0.4:
            hint, value, sent = self._random.choice(LEAVES)
            return Kind(hint, lambda: (value, sent))
        if chance < 0.65:
            return self._record(depth - 1)
        return self._around(self._any(depth - 1), depth - 1)

    def _around(self, inner: Kind, depth: int) -> Kind:
        way = self._random.choice(
            ["list", "sequence", "tuple", "dict", "optional", "union", "pair", "wrap", "root"]
        )
        hint = inner.hint
        if way in ("list", "sequence", "tuple"):
            outer = {"list": list[hint], "sequence": Sequence[hint], "tuple": tuple[hint, ...]}[way]
            classes = {"list": [list], "sequence": [list, tuple, deque], "tuple": [tuple]}[way]
            return Kind(outer, lambda: self._items(inner, self._random.choice(classes)))
        if way == "dict":
            outer = self._random.choice([dict[str, hint], Mapping[str, hint]])
            return Kind(outer, lambda: tuple({"key": each} for each in inner.sample()))
        if way == "optional":
            members = [inner, Kind(None, lambda: (None, None))]
            return Kind(Optional[hint], lambda: self._one_of(*members))  # noqa: UP045
        if way == "union":
            members = [self._record(depth), self._record(0), Kind(int, lambda: (9, 9))]
            members[0] = self._random.choice([members[0], self._listed(members[0])])
            self._random.shuffle(members)
            return Kind(Union[tuple(each.hint for each in members)], lambda: self._one_of(*members))  # noqa: UP007
        if way == "wrap" and get_origin(hint) is not Annotated:  # it would replace a serializer
            return Kind(Annotated[hint, WrapSerializer(_wrapped)], inner.sample)
        return self._pair(inner) if way == "pair" else self._root(inner)

    def _listed(self, inner: Kind) -> Kind:
        return Kind(list[inner.hint], lambda: self._items(inner, list))

    def _one_of(self, *kinds: Kind) -> Sample:
        return self._random.choice(kinds).sample()

    def _items(self, inner: Kind, cls: Any) -> Sample:
        samples = [inner.sample() for _ in range(self._random.randrange(3))]
        return cls(value for value, _ in samples), [sent for _, sent in samples]

    def _pair(self, inner: Kind) -> Kind:
        named: Any = NamedTuple(self._name("Pair"), [("first", inner.hint), ("second", int)])
        is_named = self._random.random() < 0.5

        def sample() -> Sample:
            value, sent = inner.sample()
            return named(value, 2) if is_named and self._is_own() else (value, 2), [sent, 2]

        return Kind(named if is_named else tuple[inner.hint, int], sample)

    def _root(self, inner: Kind) -> Kind:
        body = {"__annotations__": {"root": inner.hint}, "__module__": __name__}
        cls: Any = type(self._name("Root"), (RootModel,), body)

        def sample() -> Sample:
            value, sent = inner.sample()
            return cls.model_construct(value) if self._is_own() else value, sent

        return Kind(cls, sample)

    def _is_own(self) -> bool:
        return self._random.choice(self.styles) in ("exact", "subclass")

    # --- records ---

    def _member(self, kind: Kind, ways: Sequence[str]) -> Member:
        name, way = self._name("field_"), self._random.choice(ways)
        if way == "plain":
            return Member(name, kind, kind.hint, name, name)
        if way == "exclude":
            hidden = Kind(str, lambda: (SECRET, None))
            return Member(name, hidden, Annotated[str, Field(exclude=True)], None, name)
        alias = self._name("otherName")
        sent_as = name if way == "validation_alias" else alias
        read_as = name if way == "serialization_alias" else alias
        return Member(name, kind, Annotated[kind.hint, Field(**{way: alias})], sent_as, read_as)

    def _record(self, depth: int) -> Kind:
        base = self._random.choice(["model", "model", "dataclass", "checked dataclass", "keys"])
        ways = ["plain", "plain", "alias", "serialization_alias", "validation_alias", "exclude"]
        members = [self._member(self._any(depth), ways[:-1])]
        members += [self._member(self._any(depth), ways) for _ in range(self._random.randrange(3))]
        name, body, computed = self._name("Record"), {"__module__": __name__}, {}
        if base in ("model", "checked dataclass"):
            computed = self._add_methods(body, members)
        recursive = None
        if base == "model" and self._random.random() < 0.25:
            recursive = Member("children", Kind(Any, list), f"list[{name}]", "children", "children")
            members.append(recursive)
        cls = _class_of(base, name, body, {member.name: member.hint for member in members})
        subclass = cls if base == "keys" else _class_of(base, f"{name}More", {}, {"x": str}, cls)

        def sample() -> Sample:
            samples = [(member, *member.kind.sample()) for member in members]
            sent = {member.sent_as: each for member, _, each in samples if member.sent_as}
            values = [(member, value) for member, value, _ in samples]
            return self._styled(cls, subclass, values), sent | computed

        kind = Kind(cls, sample)
        if recursive is not None:
            recursive.kind = Kind(
                Any, lambda: self._items(kind, list) if self._random.random() < 0.4 else ([], [])
            )
        return kind

    def _add_methods(self, body: dict[str, Any], members: list[Member]) -> dict[str, int]:
        """Add serializers and a computed field to a class, and return what is sent for that."""
        if self._random.random() < 0.3:
            members.append(self._member(Kind(int, lambda: (8, "#8")), ["plain", "alias"]))
            when: Any = self._random.choice(["always", "json"])
            body["as_text"] = field_serializer(members[-1].name, when_used=when)(_field_as_text)
        if self._random.random() < 0.2:
            body["whole"] = model_serializer(mode="wrap")(_wrapped_model)
        if self._random.random() < 0.7:
            return {}
        alias = self._random.choice([None, "computedName"])
        body["computed"] = computed_field(alias=alias)(property(_seven))
        return {alias or "computed": 7}

    def _styled(self, cls: Any, subclass: Any, values: list[tuple[Member, Any]]) -> Any:
        style = self._random.choice(self.styles)
        by_name = {member.name: value for member, value in values}
        if style in ("dict", "object"):
            key = self._random.choice(["name", "read_as"])
            given = {getattr(member, key): value for member, value in values}
            given |= self._random.choice([{}, {"x": SECRET}, {"x": SECRET}])
            if style == "dict":
                return given
            return self._random.choice([SimpleNamespace(**given), type("Row", (), given)()])
        if style == "subclass":
            cls, by_name = subclass, by_name | {"x": SECRET}
        if issubclass(cls, dict):
            return by_name
        made = cls.model_construct() if issubclass(cls, BaseModel) else object.__new__(cls)
        vars(made).update(by_name)  # without validation, which would replace the parts
        return made


def _class_of(base: str, name: str, body: Any, hints: dict[str, Any], parent: Any = None) -> Any:
    if base == "keys":
        return TypedDict(name, hints)
    parent = parent or (BaseModel if base == "model" else object)
    cls = type(name, (parent,), {"__module__": __name__, **body, "__annotations__": hints})
    if base == "model":
        return cls
    return (dataclasses if base == "dataclass" else pydantic.dataclasses).dataclass(cls)
