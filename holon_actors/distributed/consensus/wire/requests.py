"""The requests that clients and the command line send to a member, and the replies.

A member replies to every request. Commands and reads are accepted by any member. Other requests
that only the leader can carry out are rejected by the others, with the leader's name. The code that
replies is in `member/request_handler.py`, and for `Describe` and `TakeSnapshot` in
`member/member.py`.

Clients and members of several releases work together. All classes here may get new fields with
defaults: the codec drops fields that the receiver does not have. A member rejects a request of a
class that it does not know with a `CodecError`, before anything has happened, so a client can then
use an older request.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final

from holon_actors.actors.errors import InvalidAddress
from holon_actors.actors.kernel.address import check_name
from holon_actors.actors.kernel.message import Request, message
from holon_actors.actors.remote.endpoints import findable_endpoint
from holon_actors.distributed.consensus.apply.outcomes import Refusal


@message(name="holon.raft.Answers")
class Answers:
    """The reply to a request. `outcomes` has an outcome (see `outcomes.py`) for each command or
    read, in order; `leader` is the leader's name, or "" if the member does not know it; `members`
    are the addresses of the voters; `group_id` is the id of the group, or 0 if it is not known yet.
    """

    outcomes: list[Any]
    leader: str
    members: dict[str, str]
    group_id: int


@message(name="holon.raft.OpenSession")
class OpenSession(Request[Answers]):
    """Opens a session. The outcome is its number."""


@message(name="holon.raft.CloseSession")
class CloseSession:
    """Closes a session. There is no reply."""

    session: int


@message(name="holon.raft.Submit")
class Submit(Request[Answers]):
    """Commands of a session. `body` is packed by `CommandPacker`; for `below` and `left_out` see
    `EntryHeader`. `group_id` is the id of the group that the session belongs to.
    """

    session: int
    below: int
    left_out: list[int]
    body: bytes
    group_id: int


@message(name="holon.raft.Reads")
class Reads(Request[Answers]):
    """Reads, packed like commands. With `lease`, the leader's lease is enough."""

    lease: bool
    body: bytes


@message(name="holon.raft.WaitingRead")
class WaitingRead(Request[Answers]):
    """Reads that are served together once the state has a result for each. They are rejected after
    `wait_s` seconds, as "not-yet", or earlier if the leader changes. `Withdraw` refers to them by
    `number`.
    """

    wait_s: float
    body: bytes
    number: int = 0


@message(name="holon.raft.Withdraw")
class Withdraw:
    """Ends a `WaitingRead` whose client no longer waits. There is no reply."""

    number: int


@message(name="holon.raft.Describe")
class Describe(Request[Any]):
    """Asks for the `RaftStatus` of the member."""


@message(name="holon.raft.IsReplicating")
class IsReplicating(Request[bool]):
    """Asks whether the member's calls are slow because data is moving between the members."""


@message(name="holon.raft.ChangeMembers")
class ChangeMembers(Request[Answers]):
    """Changes the members of the group; see `ConfigurationChange` in `core/inputs.py`. `add`
    and `learn` have the endpoints by name.
    """

    add: dict[str, str]
    learn: dict[str, str]
    promote: list[str]
    demote: list[str]
    remove: list[str]
    force: bool = False


def change_of(
    force: bool,
    *,
    add: dict[str, str] | None = None,
    learn: dict[str, str] | None = None,
    promote: Iterable[str] = (),
    demote: Iterable[str] = (),
    remove: Iterable[str] = (),
) -> ChangeMembers:
    """Return a request that changes only what is given."""
    return ChangeMembers(add or {}, learn or {}, list(promote), list(demote), list(remove), force)


@message(name="holon.raft.HandOver")
class HandOver(Request[Answers]):
    """Asks the leader to transfer its leadership to `target`; "" lets the leader choose."""

    target: str


@message(name="holon.raft.TakeSnapshot")
class TakeSnapshot(Request[Answers]):
    """Asks the member to take a snapshot now. The outcome is its index."""


@message(name="holon.raft.ReadLog")
class ReadLog(Request[list["LogLine"]]):
    """Asks for the last entries of the member's log, up to `last` of them."""

    last: int


@message(name="holon.raft.LogLine")
class LogLine:
    """An entry of the log. `kind` is "command", "open", "close", "clock", "noop" or
    "configuration"; `size` is the size of its data in bytes; `text` describes its contents, if they
    can be decoded.
    """

    index: int
    term: int
    kind: str
    size: int
    text: str


def common_refusal(reply: Answers) -> Refusal | None:
    """Return the rejection if all outcomes are the same rejection, else None."""
    outcomes = reply.outcomes
    first = outcomes[0] if outcomes else None
    if type(first) is Refusal and all(outcome == first for outcome in outcomes):
        return first
    return None


UNKNOWN_REQUEST: Final = "unknown type of request"
_NUMBERS = range(2**63)
_WAIT_MAX_S = 3_600.0


def objection_to(request: Any) -> str | None:
    """Return what is wrong with the fields of a request, or None if they are valid. A request whose
    class is not listed here is rejected. Members check incoming requests, clients their own.
    """
    match request:  # Nothing has checked yet that the fields have their declared types.
        case Submit(session, below, left_out, body, group_id):
            if not (all(map(_is_number, (session, below, group_id))) and _is_bytes(body)):
                return "numbers and bytes expected"
            return None if _is_list_of(_is_number, left_out) else "numbers expected in left_out"
        case Reads(lease, body):
            return None if _is_flag(lease) and _is_bytes(body) else "bytes expected"
        case WaitingRead(wait_s, body, number):
            if not _is_number(number):
                return "a number expected"
            return None if _is_seconds(wait_s) and _is_bytes(body) else "seconds and bytes expected"
        case CloseSession(number) | Withdraw(number) | ReadLog(number):
            return None if _is_number(number) else "a number expected"
        case ChangeMembers(add, learn, promote, demote, remove, force):
            objection = (
                _objection_to_members(add)
                or _objection_to_members(learn)
                or _objection_to_names(promote)
                or _objection_to_names(demote)
                or _objection_to_names(remove)
            )
            if objection is None and not _is_flag(force):
                return f"force={force!r:.40}: expected True or False"
            return objection
        case HandOver(target):
            return None if target == "" else _objection_to_names([target])
        case OpenSession() | Describe() | IsReplicating() | TakeSnapshot():
            return None  # there are no fields to check
    return UNKNOWN_REQUEST


def _is_number(value: Any) -> bool:
    return type(value) is int and value in _NUMBERS


def _is_seconds(value: Any) -> bool:
    return type(value) is float and 0 <= value <= _WAIT_MAX_S


def _is_flag(value: Any) -> bool:
    return type(value) is bool


def _is_bytes(value: Any) -> bool:
    return type(value) is bytes


def _is_list_of(check: Any, values: Any) -> bool:
    return type(values) is list and all(check(value) for value in values)


def _objection_to_members(members: Any) -> str | None:
    if type(members) is not dict:
        return "names with endpoints expected"
    return _objection_to_names(list(members)) or _first_wrong(findable_endpoint, members.values())


def _objection_to_names(names: Any) -> str | None:
    return _first_wrong(check_name, names) if type(names) is list else "names expected"


def _first_wrong(check: Callable[[str], str], texts: Iterable[Any]) -> str | None:
    for text in texts:
        if type(text) is not str:
            return f"a string expected, not {text!r:.80}"
        try:
            check(text)
        except InvalidAddress as error:
            return f"{text!r:.200}: {error.reason}"
    return None
