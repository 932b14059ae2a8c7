"""The messages between members, as values that can be sent.

Each message of the core becomes a msgpack array of the group's id, the kind and the fields. Entries
are one blob in the array, packed once for all followers and for the log. Incoming messages are not
trusted: `MalformedMessage` is raised for anything that no member would send.

Members of several releases work together. Each handshake contains the newest protocol that its
sender speaks, and a member sends to another what the older protocol of the two has. A receiver
skips fields at the end that it does not know, and gives those that are missing their defaults.

So a message may get new fields at its end, with defaults, if a member may do without them. What a
member has to understand needs a new kind of message, and a new protocol.

The *core* is the pure Raft algorithm. A *blob* is consecutive entries, packed as bytes. For the
directory id and the log id in a *handshake*, see `member/handshake.py`.
"""

import dataclasses
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Any, Final, NamedTuple, Self, TypeAlias

import msgpack

from holon_actors.actors.kernel.message import message
from holon_actors.distributed.consensus.core import messages as core
from holon_actors.distributed.consensus.core.entries import Entry, SnapshotMeta
from holon_actors.distributed.consensus.core.messages import Message
from holon_actors.distributed.consensus.wire.message_fields import (
    FieldCodec,
    is_large,
    is_required,
    reader_of,
    writer_of,
)
from holon_actors.distributed.consensus.wire.packing import pack_entries
from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named

PROTOCOL: Final = 2  # the newest that this version speaks
OLDEST_PROTOCOL: Final = 2  # All members speak this, so it serves until a handshake.

# The objections to a handshake.
OTHER_LOG = "other-log"
LOST_LOG = "lost-log"

_GROUP_IDS = range(1, 2**63)
_HEAD: Final = 2  # the group's id and the kind come before the fields
_DATA_AT: Final = _HEAD + 5  # the position of the data in a `SnapshotChunk`


@wire_named("holon_actors.distributed.consensus.wire.peer_messages.MalformedMessage")
class MalformedMessage(HolonError, ValueError):
    """A message that no member of this version would have sent. Drop it."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"malformed Raft message: {reason}")
        self.reason = reason


@wire_named("holon_actors.distributed.consensus.wire.peer_messages.UnknownToReceiver")
class UnknownToReceiver(HolonError):
    """The protocol of the receiver does not have this kind of message. Do not send it."""


@message(name="holon.raft.SnapshotPart")
class SnapshotPart:
    """A `SnapshotChunk`: the packed message, and separately its data, which saves copying it."""

    head: bytes
    data: memoryview


# A packed message of the core.
Packed: TypeAlias = bytes | SnapshotPart


@message(name="holon.raft.OtherGroup")
class OtherGroup:
    """Sends a member of another group the id of this group. `members` are for error messages. With
    `asks`, the receiver replies with its own group.
    """

    node: str
    group_id: int
    members: list[str]
    asks: bool


@message(name="holon.raft.Greeting")
class MemberHandshake:
    """Sends another member this member's directory id and log id. `has_log` is True if the log has
    an entry; `origin` is `Applier.origin`. With `asks`, this member does not know the receiver's
    directory id yet. `protocol` is the newest that this member speaks.
    """

    node: str
    group_id: int
    folder_id: int
    has_log: bool
    origin: int
    asks: bool
    protocol: int = 1


@message(name="holon.raft.Greeted")
class Greeted:
    """The reply to a `MemberHandshake`, with its directory id and log id. `objection` is "",
    `OTHER_LOG`, or `LOST_LOG` if the member is known to have had another directory. `leads` is the
    term in which the sender is the leader, or 0. `protocol` is the newest that the sender speaks.
    """

    node: str
    group_id: int
    folder_id: int
    has_log: bool
    origin: int
    objection: str
    leads: int
    protocol: int = 1


class Blobs:
    """Caches packed entries, which go to several members and to the log, and the packed meta data
    of a snapshot, which is the same in all its chunks.

    A log has one entry at an index, so runs with the same first and last entry objects are equal.
    Index and term alone do not prove that: they may come from an invalid message.
    """

    __slots__ = ("_blobs", "meta")

    _KEPT = 4

    def __init__(self) -> None:
        self._blobs: dict[tuple[int, int], tuple[Entry, Entry, bytes]] = {}
        # The last snapshot description, and its packed form.
        self.meta: tuple[SnapshotMeta, list[Any]] | None = None

    def of(self, entries: tuple[Entry, ...]) -> bytes:
        """Return the blob of entries with consecutive indexes."""
        if not entries:
            return b""
        first = entries[0]
        last = entries[-1]
        cached = self._blobs.get((first.index, last.index))
        if cached is not None:
            cached_first, cached_last, blob = cached
            if cached_first is first and cached_last is last:
                return blob
        blob = pack_entries(entries)
        self.keep(entries, blob)
        return blob

    def keep(self, entries: tuple[Entry, ...], blob: bytes) -> None:
        """Cache the blob in which entries have arrived."""
        if entries:
            first = entries[0]
            last = entries[-1]
            self._blobs[first.index, last.index] = (first, last, blob)
            if len(self._blobs) > self._KEPT:
                del self._blobs[next(iter(self._blobs))]


class PeerMessage(NamedTuple):
    """A kind of message: its class, and the first protocol that has it."""

    cls: type[Any]
    since: int = OLDEST_PROTOCOL


class _Encoder(NamedTuple):
    """How messages of one class are packed."""

    kind: int
    values_of: Callable[[Any], tuple[Any, ...]]
    writers: list[tuple[int, FieldCodec]]  # with the positions of their fields
    data_at: int  # position of a field that is sent beside the others; 0: there is none

    @classmethod
    def of(cls, kind: int, fields: Sequence[dataclasses.Field[Any]]) -> Self:
        placed = list(enumerate(fields, _HEAD))
        writers = [(position, writer_of(field)) for position, field in placed]
        return cls(
            kind,
            attrgetter(*(field.name for field in fields)),
            [(position, writer) for position, writer in writers if writer is not None],
            next((position for position, field in placed if is_large(field)), 0),
        )


class PeerCodec:
    """Packs and reads the messages of the core. `kinds` are numbered by their order."""

    def __init__(self, kinds: Sequence[PeerMessage], newest: int) -> None:
        fields = {kind.cls: dataclasses.fields(kind.cls) for kind in kinds}
        # By kind number: the class, the readers of its fields, and how many fields are required.
        self._decoders: list[tuple[type[Any], list[FieldCodec], int]] = []
        for cls, _ in kinds:
            readers = [reader_of(field) for field in fields[cls]]
            required = sum(map(is_required, fields[cls]))
            self._decoders.append((cls, readers, required))
        self._encoders: dict[int, dict[type[Any], _Encoder]] = {}
        for protocol in range(OLDEST_PROTOCOL, newest + 1):
            encoders = self._encoders[protocol] = {}
            for number, (cls, since) in enumerate(kinds):
                if since <= protocol:
                    encoders[cls] = _Encoder.of(number, fields[cls])

    def encode(
        self, group_id: int, sent: Message, blobs: Blobs, protocol: int = PROTOCOL
    ) -> Packed:
        """Pack a message of the core for a receiver that speaks `protocol`. Raises
        `UnknownToReceiver`.
        """
        encoder = self._encoders[protocol].get(type(sent))
        if encoder is None:
            raise UnknownToReceiver(f"protocol {protocol} has no {type(sent).__name__}")
        kind, values_of, writers, data_at = encoder
        fields: list[Any] = [group_id, kind, *values_of(sent)]
        for position, write in writers:
            fields[position] = write(fields[position], blobs)
        if not data_at:
            return msgpack.packb(fields)  # type: ignore[no-any-return]
        data = memoryview(fields.pop(data_at))  # a memoryview is not copied when it arrives
        return SnapshotPart(msgpack.packb(fields), data)

    def decode(self, fields: list[Any], blobs: Blobs) -> Message:
        """Return the message of the core in unpacked fields. Raises `MalformedMessage`."""
        group_id = fields[0]
        kind = fields[1]
        if type(group_id) is not int or group_id not in _GROUP_IDS:
            raise MalformedMessage(f"invalid group ID {group_id!r:.40}")
        if type(kind) is not int or not 0 <= kind < len(self._decoders):
            raise MalformedMessage(f"unknown kind {kind!r:.40}")
        cls, readers, required = self._decoders[kind]
        if len(fields) < _HEAD + required:
            raise MalformedMessage(f"{cls.__name__} lacks required fields")
        try:
            # A newer sender may have more fields, and an older one fewer.
            values = [read(field, blobs) for read, field in zip(readers, fields[_HEAD:])]  # noqa: B905
        except (ValueError, TypeError) as error:
            raise MalformedMessage(f"{cls.__name__}: {error}") from error
        decoded: Message = cls(*values)
        return decoded


def unpack(received: Packed) -> list[Any]:
    """Return the group's id, the kind and the fields, all unchecked. Raises `MalformedMessage`."""
    packed = received if type(received) is bytes else received.head  # type: ignore[union-attr]
    try:
        fields = msgpack.unpackb(packed)
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise MalformedMessage(str(error) or type(error).__name__) from error
    if type(fields) is not list or len(fields) < _HEAD:
        raise MalformedMessage("the group ID or the kind is missing")
    if type(received) is SnapshotPart:
        fields.insert(_DATA_AT, received.data)
    return fields


# New kinds go at the end, with `since`.
KINDS: Final = (
    PeerMessage(core.VoteRequest),
    PeerMessage(core.VoteReply),
    PeerMessage(core.AppendRequest),
    PeerMessage(core.AppendReply),
    PeerMessage(core.Heartbeat),
    PeerMessage(core.HeartbeatReply),
    PeerMessage(core.SnapshotChunk),
    PeerMessage(core.SnapshotReply),
    PeerMessage(core.TimeoutNow),
    PeerMessage(core.ProposalRequest),
    PeerMessage(core.ProposalReply),
    PeerMessage(core.ReadRequest),
    PeerMessage(core.ReadReply),
)

_CODEC = PeerCodec(KINDS, PROTOCOL)
encode = _CODEC.encode
decode = _CODEC.decode
