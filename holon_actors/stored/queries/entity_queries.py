"""Reads the stored actors and entities of a store. Only `check_states` needs their classes.

Each function raises `StoreUnavailable`, and `ConfigError` if the store cannot be used. Values are
JSON data, and times are seconds since 1970 by the store's clock.

A key's own row is its *head*, and its *inbox* has the messages that wait for it.
"""

from collections import Counter, deque
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import batched
from typing import Any, Literal

from holon_transports.errors import CodecError

from holon_actors.actors.keyed.addresses import is_valid_key
from holon_actors.actors.keyed.stored_messages import ReadHistory
from holon_actors.errors import ConfigError
from holon_actors.persistence.codec import values
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.errors import StateUnreadable
from holon_actors.persistence.plain_values import Plain, plain_message, plain_of
from holon_actors.persistence.rows import (
    HEADS,
    EntityHead,
    FailedWork,
    Name,
    Reminder,
    Stored,
    UsedId,
    entity_layouts,
    keys,
)
from holon_actors.persistence.rows.entity_layouts import DeletedHistory
from holon_actors.storage.store import Range, Row, Snapshot
from holon_actors.stored.actor import StoredActor
from holon_actors.stored.history.history_pages import read_page
from holon_actors.stored.inbox.messages import JobUpdate, fill_in_update, message_of
from holon_actors.stored.queries.entries import find_entries
from holon_actors.stored.queries.hosts import HostSummary, find_hosts
from holon_actors.stored.queries.key_calls import WaitingCall, describe_call, list_thens
from holon_actors.stored.states.baseline import Baseline
from holon_actors.stored.states.class_codecs import make_codec
from holon_actors.stored.states.codec import StateCodec
from holon_actors.stored.states.stored_fields import Link, find_links, find_shown_links, plain_state
from holon_actors.stored.states.table_reading import WholeState, add_large_states, read_whole_state

Kind = Literal["message", "reminder", "event", "reply"]
StateOwner = type[StoredActor[Any]]

INBOXES = Name("", "").inbox[:1]
_ROOTS: dict[Kind, bytes] = {
    "reminder": Name("", "").reminders[:1],
    "message": INBOXES,
    "event": Name("", "").history[:1],
    "reply": Name("", "").id_key("")[:1],
}
_SHOWN_ENTRIES = 100  # of each `StoredDict`
# The different errors that are reported for one message class. There is a limit because an error
# may quote values that differ in every row.
_ERRORS_MAX = 5
_OTHER_ERRORS = "various other errors"
_UNUSED_FIELD = (
    "the class has no field {0!r}. If you have renamed it, annotate it with WireName({1!r}). If it"
    " is gone for good, give the class @message(removed=[{1!r}])"
)
_INVALID_KEY = (
    "it has a lone surrogate, so no host can run it. Read it with `holon entities show`, and move"
    " its state to another key"
)

# The entities in one read.
_PAGE = 1_000
# The large states in one read, each of up to 1 MB.
_LARGE_PAGE = 16


# --- reminders, waiting messages, events and replies that the loaded classes cannot read ---


async def _find_unreadable(
    connection: StoreConnection, codec: StateCodec, kind: Kind
) -> tuple[int, list[StateProblem]]:
    """Load all rows of one kind and type, as a turn or a caller by the class would. Returns their
    number, and one problem for the rows of each message class that have the same error.
    """
    prefix = _ROOTS[kind] + keys.text(codec.name)
    checked = 0
    groups: dict[tuple[str | None, str], StateProblem] = {}
    async for row in _rows_under(connection, prefix):
        checked += 1
        end = len(keys.with_next_text(row.key, prefix))
        row_id, stored = _open_row(kind, row.key[end:], row.value)
        error = _error_of(kind, stored, codec.cls)
        if error is None:
            continue
        message_type = plain_message(stored).type
        error = _limit_errors(groups, message_type, error)
        group = groups.get((message_type, error))
        if group is None:
            key = await _find_key(connection, codec.name, row.key[len(prefix) : end])
            reason = f"unreadable-{kind}"
            group = StateProblem(codec.name, key, reason, None, error, 0, message_type, row_id)
        groups[message_type, error] = replace(group, count=group.count + 1)
    return checked, list(groups.values())


async def _find_unreadable_thens(connection: StoreConnection, name: str) -> list[StateProblem]:
    """Like `_find_unreadable`, for the `then` of each job that may still report to a type."""
    groups: dict[tuple[str | None, str], StateProblem] = {}
    async for key, job_id, message in list_thens(connection, name):
        try:
            fill_in_update(message, JobUpdate(job_id, "cancelled"))
        except Exception as error:  # noqa: BLE001  # loading runs the user's constructors
            detail = str(error) or repr(error)
        else:
            continue
        handler = plain_of(message).type
        detail = _limit_errors(groups, handler, detail)
        group = groups.get((handler, detail))
        if group is None:
            group = StateProblem(name, key, "unreadable-then", None, detail, 0, handler, job_id)
        groups[handler, detail] = replace(group, count=group.count + 1)
    return list(groups.values())


def _limit_errors(
    groups: Collection[tuple[str | None, str]], message_type: str | None, error: str
) -> str:
    """Return the error under which a row is counted. `groups` are the classes and errors so far."""
    if (message_type, error) in groups:
        return error
    error_count = sum(grouped_type == message_type for grouped_type, _ in groups)
    return error if error_count < _ERRORS_MAX else _OTHER_ERRORS


async def _find_key(connection: StoreConnection, entity_type: str, key_part: bytes) -> str:
    """Return the key that a part of a row's key stands for. It is taken from the entity's own row
    if there is one, because row keys shorten a long key.
    """
    head = keys.only(HEADS + keys.text(entity_type) + key_part)
    (rows,) = (await _read(connection, [head])).rows
    return EntityHead.of(rows[0].value).key if rows else _text_of(key_part)


def _open_row(kind: Kind, key_end: bytes, value: bytes) -> tuple[str, Stored]:
    """Return the id of a row within its entity, and what it holds, in the form of a message."""
    if kind == "reminder":
        reminder = Reminder.of(value)
        return reminder.name, Stored(reminder.data, reminder.due)
    if kind == "event":
        return str(int.from_bytes(key_end)), Stored(value, 0.0)
    if kind == "reply":
        return _text_of(key_end), Stored(UsedId.of(value).reply or b"", 0.0)
    return key_end.hex(), Stored.of(value)


def _error_of(kind: Kind, stored: Stored, entity_class: type) -> str | None:
    """Return why the content of a row cannot be loaded, or None if it can."""
    try:
        if kind in ("message", "reminder"):
            message_of(stored, entity_class)
        elif stored.data and not values.is_old(stored.data):  # No old event or reply is refused.
            values.load(stored.data)
    except Exception as error:  # noqa: BLE001  # loading runs the user's constructors
        return str(error) or repr(error)
    return None


async def _rows_under(connection: StoreConnection, prefix: bytes) -> AsyncIterator[Row]:
    async for rows in connection.scan_by_size(keys.under(prefix), has_time_limit=True):
        for row in rows:
            yield row


# --- reports ---


@dataclass(frozen=True, slots=True)
class TypeInfo:
    """An entity type, with its numbers of stored entities and of messages that wait."""

    type: str
    count: int
    waiting: int
    hosts: list[HostSummary]


@dataclass(frozen=True, slots=True)
class EntityInfo:
    """An entity in a list. `version` is 0 if it has no stored state."""

    type: str
    key: str
    version: int
    events: int
    wake_at: float | None  # its next reminder or retry
    error: str | None  # of the stored message or reminder that waits for its retry


@dataclass(frozen=True, slots=True)
class ReminderInfo:
    """A reminder. `every` is in seconds. One that follows the calendar has `cron` and `tz`."""

    name: str
    due: float
    every: float | None
    message: Plain
    cron: str | None = None
    tz: str | None = None


@dataclass(frozen=True, slots=True)
class WaitingMessage:
    """A stored message that has not been handled yet. `id` identifies it for `drop_messages`."""

    sent_at: float
    sender: Name | None
    message: Plain
    id: str


@dataclass(frozen=True, slots=True)
class Failure:
    """The failed attempts of the "message" or "reminder" that holds back the later ones. `id` is
    that of the message, or the name of the reminder.
    """

    kind: str
    id: str
    attempts: int
    retry_at: float
    error: str


@dataclass(frozen=True, slots=True)
class EntityDetails:
    """One entity. `state` is None if none is stored. `messages` are the first of `waiting`.

    `dicts` has the `StoredDict`s of the state by field, without the hidden ones.
    `unerased_events` and `unerased_entries` count the deleted ones that the store still has.
    `calls` are the first of the `waiting_calls` for jobs, which only a crash leaves for long.
    """

    type: str
    key: str
    version: int
    state: Any
    dicts: dict[str, Link]
    events: int
    reminders: list[ReminderInfo]
    waiting: int
    messages: list[WaitingMessage]
    failure: Failure | None
    unerased_events: int
    unerased_entries: int
    waiting_calls: int
    calls: list[WaitingCall]

    @property
    def exists(self) -> bool:
        """False if the store has nothing about the entity."""
        is_unerased = self.unerased_events or self.unerased_entries
        has_work = self.reminders or self.waiting or self.waiting_calls
        return bool(self.version or self.events or has_work or is_unerased)

    def get_dict(self, field_name: str) -> Link:
        """Return one of `dicts`. Raises `ConfigError`."""
        if field_name not in self.dicts:
            choices = f"it has {', '.join(self.dicts)}" if self.dicts else "it has none"
            name = Name(self.type, self.key)
            raise ConfigError(f"{name} has no StoredDict {field_name!r} to show: {choices}")
        return self.dicts[field_name]


@dataclass(frozen=True, slots=True)
class Event:
    """An event of a history. `type` is the name of its class, or None for a plain value."""

    number: int
    type: str | None
    value: Any


@dataclass(frozen=True, slots=True)
class StateProblem:
    """An entity whose state is "unreadable", or with "type-missing" all `count` of a type.

    With "unreadable-message", "unreadable-reminder", "unreadable-event" and "unreadable-reply",
    `count` of them have one `message_type` and one error. `key` is the entity of the first, and
    `id` its id, the name of a reminder, or the number of an event. "unreadable-then" is the same
    for the `then` of jobs, and `id` is that of the first job.

    With "invalid-key", the key has a lone surrogate, so no host can run it.

    With "table-refused", a host could not keep the SQL table of the type. With "row-unfit", a value
    of the key does not fit its column.

    With "field-unused", which is only a warning, `count` entities of a type have a stored `field`
    that their state class lacks.
    """

    type: str
    key: str | None
    reason: str
    field: str | None
    detail: str
    count: int = 1
    message_type: str | None = None
    id: str | None = None


@dataclass(frozen=True, slots=True)
class StateReport:
    """The numbers of entities, reminders and waiting messages that were checked, and what new code
    would not read. `warnings` have the stored fields that it would ignore.
    """

    checked: int
    problems: list[StateProblem]
    reminders: int = 0
    messages: int = 0
    warnings: list[StateProblem] = field(default_factory=list)


async def _read(
    connection: StoreConnection, ranges: Sequence[Range], counted: Sequence[Range] = ()
) -> Snapshot:
    async with connection.time_limit():
        return await connection.read(ranges, counted)


# --- types ---


async def entity_types(connection: StoreConnection, limit: int | None = None) -> list[TypeInfo]:
    """Return the types that are stored or hosted, by name. The store counts, so no entity is
    transferred. With `limit`, it stops counting there.
    """
    stored_types = await types_under(connection, INBOXES) | await types_under(connection, HEADS)
    hosts = await find_hosts(connection, stored_types.values())
    # A crashed host of 0.15.0 or older leaves an empty row for each entity that it has only read.
    old_hosts = await types_under(connection, entity_layouts.EMPTY_HEADS)
    empty_prefixes = [entity_layouts.EMPTY_HEADS + host for host in old_hosts]
    empty_prefixes.append(entity_layouts.DELETED_KEYS)  # A deleted key keeps an empty row too.
    types = []
    for part, name in (stored_types | {keys.text(name): name for name in hosts}).items():
        prefixes = (HEADS, INBOXES, *empty_prefixes)
        counted = [keys.under(prefix + part, limit) for prefix in prefixes]
        count, waiting, *empty_counts = (await _read(connection, [], counted)).counts
        if count != limit:
            count = max(count - sum(empty_counts), 0)
        types.append(TypeInfo(name, count, waiting, hosts.get(name, [])))
    return sorted(types, key=lambda info: info.type)


async def types_under(connection: StoreConnection, prefix: bytes) -> dict[bytes, str]:
    """Return the types that have rows under a prefix, by their part of a key."""
    types = {}
    start = prefix
    while True:
        (rows,) = (await _read(connection, [Range(start, keys.after(prefix), 1)])).rows
        if not rows:
            break
        start = keys.with_next_text(rows[0].key, prefix)
        part = start[len(prefix) :]
        is_head = prefix == HEADS
        types[part] = EntityHead.of(rows[0].value).type if is_head else _text_of(part)
        start = keys.after(start)
    return types


def _text_of(part: bytes) -> str:
    """Undo `keys.text`, as far as that is possible: a long string stays shortened."""
    raw = part[:-1].replace(b"\x01\x01", b"\x00").replace(b"\x01\x02", b"\x01")
    return raw.decode("utf-8", "replace")


# --- entities ---


async def list_entities(
    connection: StoreConnection,
    entity_type: str,
    prefix: str = "",
    after: str | None = None,
    limit: int = 100,
) -> list[EntityInfo]:
    """Return the stored entities whose keys start with `prefix`. For the next page,
    pass the last key as `after`. They are in the order of their keys, by the first 64 bytes.
    """
    matching = entity_layouts.select_heads(entity_type, prefix, after)
    start = matching.start
    entities: list[EntityInfo] = []
    while len(entities) < limit and start < matching.end:
        page = Range(start, matching.end, min(limit, _PAGE))
        (rows,) = (await _read(connection, [page])).rows
        for head in (EntityHead.of(row.value) for row in rows):
            if not head.is_empty and head.key.startswith(prefix):
                info = EntityInfo(
                    type=head.type,
                    key=head.key,
                    version=head.version,
                    events=head.events,
                    wake_at=head.wake_at,
                    error=FailedWork.of(head.failure).error if head.failure else None,
                )
                entities.append(info)
        start = rows[-1].key + b"\x00" if len(rows) == page.limit else matching.end
    return entities[:limit]


async def describe_entity(
    connection: StoreConnection,
    entity_type: str,
    key: str,
    limit: int = 20,
    *,
    with_entries: bool = True,
) -> EntityDetails:
    """Return an entity as of one moment, with at most `limit` of its waiting messages. Its state
    has the first entries of each `StoredDict` if `with_entries`, and else only their number.
    """
    name = Name(entity_type, key)
    entity_rows = [keys.only(name.head), keys.only(name.large_state), keys.under(name.reminders)]
    ranges = [*entity_rows, keys.under(name.inbox, limit), keys.under(name.job_calls, limit)]
    snapshot = await _read(connection, ranges, [keys.under(name.inbox), keys.under(name.job_calls)])
    heads, large, reminder_rows, inbox, call_rows = snapshot.rows
    head = EntityHead.of(heads[0].value) if heads else EntityHead(*name)
    reminders = sorted(
        (Reminder.of(row.value) for row in reminder_rows), key=lambda reminder: reminder.due
    )
    data = large[0].value if large else head.state
    unerased_events, unerased_entries = await _count_unerased(connection, name)
    return EntityDetails(
        *name,
        version=head.version,
        state=await _describe_state(connection, name, data, with_entries) if head.version else None,
        dicts=find_shown_links(data),
        events=head.events,
        reminders=[*map(_describe_reminder, reminders)],
        waiting=snapshot.counts[0],
        messages=[_waiting(name, row) for row in inbox],
        failure=_describe_failure(name, head, reminder_rows),
        unerased_events=unerased_events,
        unerased_entries=unerased_entries,
        waiting_calls=snapshot.counts[1],
        calls=[*map(describe_call, call_rows)],
    )


def _describe_reminder(reminder: Reminder) -> ReminderInfo:
    message = plain_of(reminder.data)
    if reminder.cron is None:
        return ReminderInfo(reminder.name, reminder.due, reminder.every_s, message)
    expression, zone_name, *_ = reminder.cron
    if reminder.is_parked:
        reminder = reminder.follow_cron(reminder.cron_due)
    return ReminderInfo(reminder.name, reminder.due, None, message, expression, zone_name)


async def _count_unerased(connection: StoreConnection, name: Name) -> tuple[int, int]:
    """Count the deleted events and entries that a host has yet to remove in the background."""
    dropped = entity_layouts.DROPPED_TABLES
    marks = [keys.only(name.deleted_history), keys.under(dropped + name.tables)]
    histories, tables = (await _read(connection, marks)).rows
    if not (histories or tables):
        return 0, 0
    last_deleted = DeletedHistory.of(histories[0].value).last_event if histories else 0
    events = Range(name.history, name.history + keys.number(last_deleted + 1))
    entries = [keys.under(row.key.removeprefix(dropped)) for row in tables]
    event_count, *entry_counts = (await _read(connection, [], [events, *entries])).counts
    return event_count, sum(entry_counts)


def _describe_failure(name: Name, head: EntityHead, reminders: Sequence[Row]) -> Failure | None:
    if head.failure is None:
        return None
    row_key, attempts, retry_at, error = FailedWork.of(head.failure)
    if not row_key.startswith(name.reminders):
        return Failure("message", row_key[len(name.inbox) :].hex(), attempts, retry_at, error)
    names = {row.key: Reminder.of(row.value).name for row in reminders}
    return Failure("reminder", names.get(row_key, ""), attempts, retry_at, error)


async def _describe_state(
    connection: StoreConnection, name: Name, data: bytes, with_entries: bool
) -> Any:
    dicts: dict[str, Any] = {}
    for field_name, link in find_links(data).items():
        if with_entries:
            page = await find_entries(connection, name, link, _SHOWN_ENTRIES)
            dicts[field_name] = {str(entry.key): entry.value for entry in page.entries}
            if link.size > len(page.entries):
                dicts[field_name]["..."] = f"{link.size - len(page.entries):,} more entries"
        else:
            dicts[field_name] = f"<StoredDict of {link.size:,} entries>"
    try:
        return plain_state(data, dicts)
    except CodecError as error:
        return f"<{error}>"


def _waiting(name: Name, row: Row) -> WaitingMessage:
    stored = Stored.of(row.value)
    sender = Name(*stored.sender) if stored.sender else None
    message_id = row.key[len(name.inbox) :].hex()
    return WaitingMessage(stored.sent_at, sender, plain_message(stored), message_id)


async def read_history(
    connection: StoreConnection, entity_type: str, key: str, after: int = 0, limit: int = 100
) -> list[Event]:
    """Return at most `limit` events, from the one behind `after`."""
    name = Name(entity_type, key)
    events: list[Event] = []
    while len(events) < limit:
        async with connection.time_limit():
            page = await read_page(connection, name, ReadHistory(after, limit - len(events)))
        events += (Event(n, *plain_of(data)) for n, data in enumerate(page.events, page.after + 1))
        after = page.after + len(page.events)
        if after >= page.newest:
            break
    return events


# --- new code ---


async def check_states(connection: StoreConnection, classes: Iterable[StateOwner]) -> StateReport:
    """Read all stored states, reminders, waiting messages, events, replies of ids and the `then`
    of jobs as if `classes` were the only code. It runs their `upgrade`, but no hook and no handler.
    Raises `ConfigError` for an invalid class.
    """
    kinds = _make_codecs(list(classes))
    checked = reminders = messages = 0
    problems = list[StateProblem]()
    warnings = list[StateProblem]()
    for info in await entity_types(connection):
        if info.type in kinds:
            of_type = await _check_type(connection, kinds[info.type])
            checked += of_type.checked
            reminders += of_type.reminders
            messages += of_type.messages
            problems += of_type.problems
            warnings += of_type.warnings
        elif info.count or info.waiting:
            detail = f"FILE has no class with the name {info.type!r}; let it define or import that"
            checked += info.count
            problems.append(StateProblem(info.type, None, "type-missing", None, detail, info.count))
    problems += await _check_tables(connection, kinds.values())
    return StateReport(checked, problems, reminders, messages, warnings)


async def _check_tables(
    connection: StoreConnection, codecs: Collection[StateCodec]
) -> list[StateProblem]:
    from holon_actors.stored.sql import commands  # noqa: PLC0415  # Few stores have SQL tables.

    commands.list_tables(codecs)  # This raises for columns that no host would take.
    problems = []
    for codec in codecs:
        async for key, detail in commands.find_problems(connection, codec):
            reason = "table-refused" if key is None else "row-unfit"
            problems.append(StateProblem(codec.name, key, reason, None, detail))
    return problems


def _make_codecs(classes: Sequence[Any]) -> dict[str, StateCodec]:
    """Return the codecs of entities and stored actors, by their names in the store."""
    codecs: dict[str, StateCodec] = {}
    for cls in classes:
        codec = make_codec(cls)
        if codecs.setdefault(codec.name, codec).cls is not cls:
            raise ConfigError(
                f"two classes have the name {codec.name!r}: give one of them another name="
            )
    return codecs


class _StateCheck:
    """Loads the stored states of one type, and collects what is wrong with them."""

    def __init__(self, kind: StateCodec, baseline: list[str] | None) -> None:
        self._baseline = baseline
        self.checked = 0
        self.problems: list[StateProblem] = []
        self._kind = kind
        # For each stored field that the state class lacks, the number of entities that have it.
        self._unused_fields = Counter[str]()

    async def add(self, connection: StoreConnection, head: EntityHead) -> None:
        """Check the state of one entity."""
        name = Name(head.type, head.key)
        async with connection.time_limit():
            whole = await read_whole_state(connection, name, head.version, head.state)
        if not whole.version:
            return
        self.checked += 1
        try:
            unused_fields = self._load(whole)
        except StateUnreadable as error:
            self.problems.append(StateProblem(*name, "unreadable", error.field, error.reason))
        except CodecError as error:
            self.problems.append(StateProblem(*name, "unreadable", None, str(error)))
        else:
            self._unused_fields.update(unused_fields)

    def _load(self, whole: WholeState) -> set[str]:
        """Decode a state and all its entries. Return the stored fields that the code lacks."""
        loaded = self._kind.load(
            whole.name,
            whole.data,
            whole.version,
            exact=True,
            baseline=self._baseline,
            open_dict=whole.open_dict,
        )
        # An activation dumps the state that it has loaded, which can fail too.
        self._kind.check_dump(loaded)
        for field_name in self._kind.entry_codecs:
            deque(getattr(loaded.state, field_name).values(), maxlen=0)
        return self._kind.list_unused_fields(loaded) | whole.carried.list_fields()

    def warnings(self) -> list[StateProblem]:
        """Return a warning for each stored field that the state class lacks."""
        warnings = []
        for name, count in sorted(self._unused_fields.items()):
            detail = _UNUSED_FIELD.format(name, name.rpartition(".")[2])
            warning = StateProblem(self._kind.name, None, "field-unused", name, detail, count)
            warnings.append(warning)
        return warnings


async def _check_type(connection: StoreConnection, kind: StateCodec) -> StateReport:
    baseline = Baseline(kind)
    async with connection.time_limit():
        await baseline.read(connection)
    states = _StateCheck(kind, baseline.names)
    invalid_keys = await _find_invalid_recipients(connection, kind.name)
    of_type = keys.under(HEADS + keys.text(kind.name))
    async for rows in connection.scan_by_size(of_type, has_time_limit=True):
        heads = [EntityHead.of(row.value) for row in rows]
        used_keys = (head.key for head in heads if not head.is_empty)
        invalid_keys.update(key for key in used_keys if not is_valid_key(key))
        for group in batched((head for head in heads if head.version), _LARGE_PAGE, strict=False):
            async with connection.time_limit():
                whole_heads = [head async for head in add_large_states(connection, group)]
            for head in whole_heads:
                await states.add(connection, head)
    problems = states.problems
    for key in sorted(invalid_keys):
        problems.append(StateProblem(kind.name, key, "invalid-key", None, _INVALID_KEY))
    counts = {}
    for row_kind in _ROOTS:
        counts[row_kind], unreadable = await _find_unreadable(connection, kind, row_kind)
        problems += unreadable
    problems += await _find_unreadable_thens(connection, kind.name)
    return StateReport(
        states.checked, problems, counts["reminder"], counts["message"], states.warnings()
    )


async def _find_invalid_recipients(connection: StoreConnection, entity_type: str) -> set[str]:
    """Return the invalid keys for which messages wait. Such a key may have no head."""
    markers = _rows_under(connection, entity_layouts.inbox_markers(entity_type))
    recipients = {entity_layouts.read_woken_key(row.value) async for row in markers}
    return {key for key in recipients if not is_valid_key(key)}
