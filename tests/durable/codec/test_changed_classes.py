"""A value whose class has changed is read as it was meant, or refused, on each path."""

import asyncio
import dataclasses
import itertools
import random
import types
import uuid
from collections.abc import Callable
from datetime import timedelta
from decimal import Decimal
from typing import Annotated, Any, NamedTuple

import pydantic
import pytest
from holon_transports import CodecError
from holon_transports.codec.classes.changes import LOGGED, REPLY
from holon_transports.codec.values import dumps, dumps_result, loads, loads_result
from typing_extensions import TypedDict

from holon_actors import (
    Actor,
    ConfigError,
    Entity,
    WireName,
    flow,
    flows,
    handler,
    register_message,
)
from holon_actors.actors.kernel.handler_messages import converted
from holon_actors.durable.admin import check_jobs
from holon_actors.persistence.codec import inputs, request_digest, value_digest, values, wire_digest
from holon_actors.persistence.errors import StateUnreadable
from holon_actors.persistence.rows import Name
from holon_actors.stored.states import class_codecs
from holon_actors.stored.states.codec import StateCodec
from tests.durable.kit import durable, simulated
from tests.support.soak import runs

NAME = Name("Shop", "key")
GENERATED = object()
NUMBERS = itertools.count()
# For each kind of field: its hint, its default, and another value.
KINDS = [
    (int, 0, 7),
    (str, "none", "other"),
    (list[int], [], [1, 2]),
    (float | None, None, 1.5),
    (uuid.UUID, GENERATED, uuid.UUID(int=1)),
]


class Field(NamedTuple):
    """One field of a drawn class. Its `meaning` stays the same when it is renamed."""

    meaning: int
    name: str
    wire_name: str
    hint: Any
    default: Any
    other: Any


class Version(NamedTuple):
    fields: list[Field]
    removed: list[str]

    @property
    def wire_names(self) -> set[str]:
        return {field.wire_name for field in self.fields}


def draw_field(rng: random.Random, meaning: int) -> Field:
    return Field(meaning, f"f{meaning}", f"f{meaning}", *rng.choice(KINDS))


def draw_versions(rng: random.Random) -> list[Version]:
    old = [draw_field(rng, meaning) for meaning in range(rng.randint(1, 4))]
    new = []
    removed = []
    for field in old:
        change = rng.choice(["keep"] * 4 + ["rename", "declare rename", "drop", "declare drop"])
        name = f"renamed_{field.name}"
        if change == "keep":
            new.append(field)
        elif change == "rename":
            new.append(field._replace(name=name, wire_name=name))
        elif change == "declare rename":
            new.append(field._replace(name=name))
        elif change == "declare drop":
            removed.append(field.wire_name)
    new += [draw_field(rng, 10 + index) for index in range(rng.choice([0, 0, 1, 2]))]
    rng.shuffle(new)
    key = Field(-1, "key", "key", str, "", "k")
    return [Version([key, *old], []), Version([key, *new], removed)]


def make_class(name: str, kind: str, version: Version) -> type:
    """Define a class in place of any earlier one with its name, as a deploy does."""
    make_field = pydantic.Field if kind == "model" else dataclasses.field
    fields = {}
    for field in version.fields:
        is_renamed = field.name != field.wire_name
        hint = Annotated[field.hint, WireName(field.wire_name)] if is_renamed else field.hint
        if field.default is GENERATED or field.default == []:
            default = make_field(default_factory=list if field.default == [] else uuid.uuid4)
        else:
            default = make_field(default=field.default)
        fields[field.name] = hint, default
    if kind == "model":
        cls = pydantic.create_model(name, __module__=__name__, **fields)
    else:
        cls = dataclasses.make_dataclass(name, [(key, *parts) for key, parts in fields.items()])
        cls.__module__ = __name__
    return register_message(cls, removed=version.removed)


def make_codec(state_class: type) -> StateCodec:
    return class_codecs.make_codec(types.new_class("Shop", (Entity[state_class],)))


def make_outer_codec(cls: type) -> tuple[StateCodec, type]:
    outer = dataclasses.make_dataclass("Outer", [("items", list[cls] | None, None)])
    return make_codec(outer), outer


def dump_nested(value: Any) -> bytes:
    codec, outer = make_outer_codec(type(value))
    return codec.dump(outer([value]), {})


def load_nested(data: bytes, cls: type) -> Any:
    return make_outer_codec(cls)[0].load(NAME, data, 1).state.items[0]


def load_input(data: bytes, cls: type) -> Any:
    def job(order):
        return order

    job.__annotations__["order"] = cls
    return inputs.load_input(data, flow(job))


class Path(NamedTuple):
    write: Callable[[Any], bytes]
    read: Callable[[bytes, type], Any]
    is_command: bool = False
    is_repeated: bool = False


def dump_with_defaults(value: Any) -> bytes:
    return dumps(value, with_defaults=True)


PATHS = {
    "message": Path(dump_with_defaults, lambda data, _: loads(data), is_command=True),
    "raft": Path(dump_with_defaults, lambda data, _: loads(data, reading=LOGGED), True, True),
    "reply": Path(dump_with_defaults, lambda data, _: loads(data, reading=REPLY)),
    "result of a call": Path(dumps_result, lambda data, _: loads_result(data)),
    "stored message": Path(values.dump_command, lambda data, _: values.load_message(data), True),
    "job input": Path(lambda v: values.dump_input(v, validated=True), load_input, True, True),
    "job event": Path(values.dump_command, inputs.load_as, True, True),
    "step result": Path(values.dump, lambda data, _: values.load(data), is_repeated=True),
    "result by name": Path(
        values.dump, lambda data, _: values.load_reply(data, by_name=True), is_repeated=True
    ),
    "event": Path(
        values.dump, lambda data, _: values.load_event(data, 1, by_name=False), is_repeated=True
    ),
    "state": Path(
        lambda value: make_codec(type(value)).dump(value, {}),
        lambda data, cls: make_codec(cls).load(NAME, data, 1).state,
    ),
    "nested state": Path(dump_nested, load_nested),
}


def must_refuse(path: Path, kind: str, writer: Version, reader: Version, given: set[str]) -> bool:
    """Return what the manual says, for a value that has set the `given` fields."""
    known = {*reader.wire_names, *reader.removed}
    lost = [field for field in writer.fields if field.wire_name not in known]
    missing = [field for field in reader.fields if field.wire_name not in writer.wire_names]
    if lost and any(field.wire_name not in writer.removed for field in missing):
        return True
    if path.is_repeated and any(field.default is GENERATED for field in missing):
        return True
    knows_unset = kind == "model" and not path.is_repeated
    return path.is_command and any(
        field.name in given or (field.default is GENERATED and not knows_unset) for field in lost
    )


class Drawn(NamedTuple):
    name: str
    kind: str
    writer: Version
    reader: Version
    given: dict[str, Any]


def draw(seed: int) -> Drawn:
    rng = random.Random(seed)
    writer, reader = rng.sample(draw_versions(rng), 2)  # A rollback is as likely as a deploy.
    given = {field.name: field.other for field in writer.fields if rng.random() < 0.5}
    kind = rng.choice(["dataclass", "model"])
    return Drawn(f"Drawn{next(NUMBERS)}", kind, writer, reader, given)


@pytest.mark.slow
@pytest.mark.parametrize("path_name", PATHS)
def test_a_value_is_read_as_it_was_meant_or_refused(path_name):
    path = PATHS[path_name]
    outcomes = set()
    for seed in range(runs(1_000, quick=60)):
        name, kind, writer, reader, given = draw(seed)
        value = make_class(name, kind, writer)(**given)
        data = path.write(value)
        cls = make_class(name, kind, reader)
        is_refused = must_refuse(path, kind, writer, reader, set(given))
        outcomes.add(is_refused)
        if is_refused:
            with pytest.raises((CodecError, StateUnreadable), match=r"removed=|constant"):
                path.read(data, cls)
            continue
        read = path.read(data, cls)
        assert type(read) is cls, seed
        meant = {field.meaning: getattr(value, field.name) for field in writer.fields}
        for field in reader.fields:
            expected = meant.get(field.meaning, field.default)
            assert expected is GENERATED or getattr(read, field.name) == expected, seed
    assert outcomes == {False, True}


@pytest.mark.slow
def test_a_nested_state_has_all_its_values_again_after_other_code_has_written_it():
    for seed in range(runs(1_000, quick=100)):
        name, kind, writer, reader, given = draw(seed)
        if must_refuse(PATHS["nested state"], kind, writer, reader, set(given)):
            continue
        value = make_class(name, kind, writer)(**given)
        data = dump_nested(value)
        codec, _ = make_outer_codec(make_class(name, kind, reader))
        loaded = codec.load(NAME, data, 1)
        loaded.state.items[0].key = value.key = "changed"
        data = codec.dump(*loaded)
        again = load_nested(data, make_class(name, kind, writer))
        assert vars(again) == vars(value), seed


TOTAL = Field(0, "total", "total", int, 0, 500)
NOTE = Field(1, "note", "note", str, "", "fragile")


def define(name: str, *fields: Field, kind: str = "dataclass") -> type:
    return make_class(name, kind, Version(list(fields), []))


def test_a_refusal_names_the_class_the_fields_and_the_remedies():
    data = values.dump(define("Bill", TOTAL)(500))
    define("Bill", TOTAL._replace(name="cents", wire_name="cents"))
    with pytest.raises(CodecError) as caught:
        values.load_event(data, 17, by_name=False)
    for part in (
        "event 17, a Bill",
        "cents: Annotated[..., WireName('total')]",
        "removed=['total']",
    ):
        assert part in str(caught.value)


@simulated
async def test_the_check_of_jobs_finds_a_waiting_event_and_a_result_that_would_be_refused(world):
    old = define("Fare", TOTAL)

    @durable
    async def job(hours: int) -> Any:
        await flows.sleep(hours * 3_600)
        return old(500)

    await world.start(job)
    finished = await world.client.submit(job, 0)
    waiting = await world.client.submit(job, 1)
    await finished
    await world.client.send_event(waiting.id, "paid", old(500))
    await asyncio.sleep(5)
    assert (await check_jobs(world.sim.store(), [job])).problems == []

    define("Fare", TOTAL._replace(name="cents", wire_name="cents"))
    problems = (await check_jobs(world.sim.store(), [job])).problems

    assert [problem.id for problem in problems] == [waiting.id, finished.id]
    assert all("WireName('total')" in problem.detail for problem in problems)


def test_a_rename_with_its_wire_name_changes_no_digest():
    old = define("Digested", TOTAL, NOTE)(500, "a")
    new = define("Digested", TOTAL._replace(name="cents"), NOTE)(500, "a")
    for digest in (value_digest, wire_digest, request_digest):
        assert digest([old] * 5) == digest([new] * 5)


def test_a_request_that_was_parsed_twice_has_one_request_digest():
    cls = define("Parsed", TOTAL, Field(2, "id", "id", *KINDS[-1]), kind="model")
    assert wire_digest(cls(total=1)) != wire_digest(cls(total=1))
    assert request_digest(cls(total=1)) == request_digest(cls(total=1))
    assert request_digest(cls(total=1)) != request_digest(cls(total=2))
    assert request_digest(cls(id=uuid.uuid4())) != request_digest(cls(id=uuid.uuid4()))


@pytest.mark.parametrize("kind", KINDS[:-1], ids=str)
def test_an_added_field_changes_no_request_digest(kind):
    old = define("Grown", TOTAL)(500)
    new = define("Grown", TOTAL, Field(2, "added", "added", *kind))(500)
    assert request_digest(old) == request_digest(new)


@pytest.mark.parametrize("path", [name for name, path in PATHS.items() if path.is_command])
@pytest.mark.parametrize(
    ("hint", "default", "given"),
    [(float, 0, {"rate": 0}), (float, 1, {}), (Decimal, "1.5", {}), (timedelta, 30, {})],
)
def test_a_default_that_validation_has_converted_is_not_set(path, hint, default, given):
    rate = (hint, pydantic.Field(default, validate_default=True))
    new = register_message(pydantic.create_model("Quote", __module__=__name__, rate=rate))
    at_default, changed = PATHS[path].write(new(**given)), PATHS[path].write(new(rate=2))
    old = register_message(pydantic.create_model("Quote", __module__=__name__))

    assert PATHS[path].read(at_default, old) == old()
    with pytest.raises(CodecError, match="which the sender has set"):
        PATHS[path].read(changed, old)


def test_old_code_cannot_replace_an_object_that_carries_a_value():
    data = dump_nested(define("Line", TOTAL, NOTE)(500, "fragile"))
    codec, _ = make_outer_codec(define("Line", TOTAL))
    state, unknown = codec.load(NAME, data, 1)
    state.items[0] = dataclasses.replace(state.items[0], total=1)
    with pytest.raises(CodecError, match=r"removed=\['note'\]"):
        codec.dump(state, unknown)


def test_an_old_state_is_refused_only_for_the_changes_since_the_baseline():
    data = PATHS["state"].write(define("Aged", TOTAL)(500))
    old_data = b"\x94\x01" + data[data.rindex(b"\xa5total") :]  # It has no note.
    codec = make_codec(define("Aged", NOTE))
    with pytest.raises(StateUnreadable, match="WireName"):
        codec.load(NAME, old_data, 1, baseline=["total"])
    written_again = codec.dump(*codec.load(NAME, old_data, 1, baseline=["note"]))
    wider = make_codec(define("Aged", NOTE, Field(2, "n", "n", *KINDS[0])))
    assert list(wider.load(NAME, written_again, 1).unknown) == ["total"]


def define_with_dict(name: str, **keys: type) -> type:
    hint = TypedDict("Address", keys)
    return define(name, Field(0, "address", "address", hint | None, None, None))


def test_the_new_key_of_a_typed_dict_is_ignored_in_a_record_and_kept_in_a_state():
    new = define_with_dict("Parcel", city=str, zip=str)({"city": "Porto", "zip": "4000"})
    record, command, state = values.dump(new), values.dump_command(new), dump_nested(new)
    cls = define_with_dict("Parcel", city=str)
    assert values.load(record).address == {"city": "Porto"}
    assert values.load_reply(record, by_name=True).address == {"city": "Porto"}
    assert load_nested(state, cls).address == new.address
    with pytest.raises(CodecError, match="'zip'"):
        values.load_message(command)


def test_a_message_of_another_definition_of_its_actor_follows_the_rule():
    class Old(Actor):
        @handler
        def purge(self, days: int) -> None: ...

    class New(Actor):
        @handler
        def purge(self, age: Annotated[int, WireName("days")], dry_run: bool = False) -> None: ...

    assert converted(New.purge(3), Old.purge) == Old.purge(3)
    assert converted(Old.purge(3), New.purge) == New.purge(3)
    with pytest.raises(CodecError, match="dry_run"):
        converted(New.purge(3, dry_run=True), Old.purge)


@pytest.mark.parametrize(
    ("version", "problem"),
    [
        (Version([TOTAL], ["total"]), "has that field"),
        (Version([TOTAL._replace(name="cents")], ["total"]), "has that field"),
        (Version([TOTAL, NOTE._replace(wire_name="total")], []), "same wire name"),
        (Version([TOTAL], "fax"), "a list of names"),
    ],
)
def test_a_declaration_that_contradicts_its_class_is_refused(version, problem):
    with pytest.raises(ConfigError, match=problem):
        make_class("Contradicted", "dataclass", version)


def test_a_wire_name_that_would_have_no_effect_is_refused():
    renamed = Annotated[int, WireName("total")]

    @flow
    def charge(cents: renamed) -> None: ...

    with pytest.raises(ConfigError, match="parameter of a flow"):
        values.allow_flow(charge)
    with pytest.raises(ConfigError, match="key of a TypedDict"):
        make_codec(define_with_dict("Keyed", cents=renamed))
