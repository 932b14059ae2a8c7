"""Converts membership messages to plain lists, numbers and text, and back.

Data from a peer is checked for types, ranges, sizes and normal form before any part is used, and
the core relies on these checks. `unpack` is the reverse of `pack` and `pack_versions`.

The members' versions and the addressee, `Message.to`, are sent beside the body, where the previous
release expects them.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import fields, replace
from itertools import pairwise
from typing import Any, TypeAlias

from holon_actors.actors.cluster import messages
from holon_actors.actors.cluster.errors import InvalidGossip
from holon_actors.actors.cluster.member_state import NUMBER_MAX, RANKS, MemberState, State, Vote
from holon_actors.actors.errors import InvalidAddress
from holon_actors.actors.kernel.address import check_name

Plain: TypeAlias = list[Any]

# The position is the code on the wire: only ever append.
_KINDS: tuple[type[messages.Message], ...] = (
    messages.Ping,
    messages.Ack,
    messages.PingRequest,
    messages.Nack,
    messages.Poll,
    messages.Confirm,
    messages.Gossip,
    messages.Sync,
    messages.Join,
    messages.Welcome,
    messages.Invite,
)
_CODES = {kind: code for code, kind in enumerate(_KINDS)}
_STATES: tuple[State, ...] = tuple(RANKS)
_TEXT_MAX = 512  # characters of an address
# The endpoint in an address: visible ASCII without the separators of addresses.
_ENDPOINT = re.compile(rf"[^\x00-\x20/@#\x7f-\U0010ffff]{{1,{_TEXT_MAX}}}")
_SEEDS_MAX = 1_024
_VERSION = re.compile(r"[!-~]{1,64}")


def pack(message: messages.Message) -> Plain:
    """Return the message as plain data."""
    names = [field.name for field in fields(message) if field.name in _FIELDS]
    return [
        _CODES[type(message)],
        [_pack_member_state(member) for member in message.member_states],
        *(getattr(message, name) for name in names),
    ]


def pack_versions(message: messages.Message) -> Plain:
    """Return the version of each member state in the message, in their order."""
    return [member.version for member in message.member_states]


def _pack_member_state(member: MemberState) -> Plain:
    return [
        member.address,
        member.name,
        member.incarnation,
        member.refutation,
        _STATES.index(member.state),
        member.voter,
        list(member.witnesses),
        [[vote.accuser, vote.stamp, vote.members] for vote in member.votes],
    ]


def unpack(
    source: str,
    plain: object,
    members_max: int,
    versions: Sequence[object] = (),
    to: Sequence[object] = (),
) -> messages.Message:
    """Return the message that `plain`, received from `source`, encodes.

    Lists may have up to `members_max` items. Raises `InvalidGossip` if the data is not a valid
    message.
    """
    try:
        return _unpack(source, plain, members_max, versions, to)
    except Unfit as unfit:
        raise InvalidGossip(source, str(unfit)) from None


class Unfit(Exception):
    """Invalid data, with the reason. `unpack` turns it into an `InvalidGossip`."""


def _unpack(
    source: str, plain: object, members_max: int, versions: Sequence[object], to: Sequence[object]
) -> messages.Message:
    code, packed_states, *rest = check_list(plain, 2, 8)
    kind = _KINDS[check_number(code, len(_KINDS) - 1)]
    member_states = tuple(
        _unpack_member_state(item, members_max)
        for item in check_list(packed_states, 1, members_max)
    )
    check(member_states[0].address == source, "the first record is not the sender's")

    names = [field.name for field in fields(kind) if field.name in _FIELDS]
    check(len(rest) == len(names), f"{kind.__name__} must have {len(names)} fields")
    values = {name: _FIELDS[name](value) for name, value in zip(names, rest, strict=True)}
    return kind(**values, member_states=_with_versions(member_states, versions), to=_addressee(to))


def _addressee(plain: Sequence[object]) -> messages.Addressee | None:
    if not plain:
        return None
    incarnation, is_seed, *_ = check_list(plain, 2, 8)
    return messages.Addressee(check_number(incarnation), _flag(is_seed))


def _with_versions(
    member_states: tuple[MemberState, ...], versions: Sequence[object]
) -> tuple[MemberState, ...]:
    if not versions:
        return member_states
    check(len(versions) == len(member_states), "expected one version for each record")
    return tuple(
        replace(member, version=check_version(version))
        for member, version in zip(member_states, versions, strict=True)
    )


def _unpack_member_state(plain: object, members_max: int) -> MemberState:
    address, name, incarnation, refutation, state, voter, witnesses, votes = check_list(plain, 8, 8)
    member = MemberState(
        check_address(address),
        check_system_name(name),
        check_number(incarnation),
        check_number(refutation),
        _STATES[check_number(state, len(_STATES) - 1)],
        _flag(voter),
        tuple(check_address(item) for item in check_list(witnesses, 0, members_max)),
        tuple(_unpack_vote(item) for item in check_list(votes, 0, members_max)),
    )
    _check_form(member)
    return member


def _unpack_vote(plain: object) -> Vote:
    accuser, stamp, members = check_list(plain, 3, 3)
    return Vote(check_address(accuser), check_number(stamp), check_number(members))


def _check_form(member: MemberState) -> None:
    """Check that a member state is in normal form, the only form that a node itself produces."""
    accusers = [vote.accuser for vote in member.votes]
    check(
        _ascending(member.witnesses) and _ascending(accusers),
        "witnesses or votes are unsorted or repeated",
    )
    check(
        bool(accusers) == (member.state == "suspect"), "a suspect must have votes, and others none"
    )
    check(not (member.voter and member.witnesses), "a voter must not have witnesses")
    if not member.present:
        check(member == member.ended(member.state), "a final record has extra data")


def _ascending(items: Sequence[str]) -> bool:
    return all(one < other for one, other in pairwise(items))


def check(condition: bool, reason: str) -> None:
    """Raise `Unfit` unless the condition holds."""
    if not condition:
        raise Unfit(reason)


def check_list(value: object, least: int, most: int) -> Sequence[Any]:
    """Return a list of a permitted length, or raise `Unfit`."""
    if not isinstance(value, list | tuple) or not least <= len(value) <= most:
        raise Unfit(f"expected a list of {least} to {most} items")
    return value


def check_number(value: object, most: int = NUMBER_MAX) -> int:
    """Return an integer from 0 to `most`, or raise `Unfit`."""
    if type(value) is not int or not 0 <= value <= most:
        raise Unfit(f"expected an integer from 0 to {most}")
    return value


def check_address(value: object) -> str:
    """Return the address of a member, or raise `Unfit`."""
    if not isinstance(value, str) or not _ENDPOINT.fullmatch(value):
        raise Unfit(f"expected an address of up to {_TEXT_MAX} characters")
    return value


def check_system_name(value: object) -> str:
    """Return the name of a system, or raise `Unfit`."""
    # The name may become part of an address, or of the name of a key file.
    try:
        return check_name(check_address(value))
    except InvalidAddress as error:
        raise Unfit(str(error)) from None


def check_version(value: object) -> str | None:
    """Return a version or None, or raise `Unfit`."""
    if value is None:
        return None
    if isinstance(value, str) and _VERSION.fullmatch(value):
        return value
    raise Unfit("expected a version of up to 64 visible ASCII characters")


def _seeds(value: object) -> tuple[str, ...]:
    return tuple(check_address(item) for item in check_list(value, 1, _SEEDS_MAX))


def _flag(value: object) -> bool:
    if not isinstance(value, bool):
        raise Unfit("expected true or false")
    return value


# For each field that a message may have beside `member_states`: the function that checks it.
_FIELDS: dict[str, Callable[[object], Any]] = {
    "number": check_number,
    "target": check_address,
    "incarnation": check_number,
    "refutation": check_number,
    "digest": check_number,
    "whole": _flag,
    "final": _flag,
    "seeds": _seeds,
}
