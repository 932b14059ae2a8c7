"""Sends the requests of `holon raft` to members of a Raft group, and finds the leader.

A member is an actor, `/user/raft:GROUP`, and is asked through `/system/admin`. So local systems,
keys, time limits and exit codes work as for `holon ask`.

A Raft *group* keeps one log on several members, of which the elected *leader* decides on all
changes.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable
from dataclasses import asdict, dataclass
from typing import Any, TypeAlias

import click

from holon_actors.actors.admin import ActorPage, Asked, Deliver, ListActors
from holon_actors.actors.kernel.message import wire_name
from holon_actors.actors.remote.endpoints import named_peer
from holon_actors.cli.attach.connection import Attached, attached
from holon_actors.cli.attach.errors import Declined, NodeNotAnswering
from holon_actors.cli.attach.session import TRANSIT_S, run_attached
from holon_actors.cli.attach.targets import Access, AttachTarget, split_words
from holon_actors.cli.attach.targets import Words as Given
from holon_actors.cli.exits import ExitCode, exit_code_of
from holon_actors.cli.output.reporting import note
from holon_actors.distributed.consensus.apply.outcomes import Refusal
from holon_actors.distributed.consensus.client.request_sender import member_path
from holon_actors.distributed.consensus.core import reasons
from holon_actors.distributed.consensus.errors import ChangeRefused
from holon_actors.distributed.consensus.wire.requests import objection_to

Words: TypeAlias = tuple[str, ...]

_ACTORS_MAX = 20_000
_PAUSE_S = 0.1  # between two attempts while there is no leader
# Rejections that end when a leader has been elected.
_TEMPORARY = frozenset({reasons.NO_LEADER, reasons.NOT_LEADER, reasons.NOT_READY})
# Rejections that no retry can change.
_PERMANENT = frozenset(
    {reasons.DUPLICATE_MEMBER, reasons.LAST_VOTER, reasons.NOT_A_MEMBER, reasons.TOO_LARGE}
)


@dataclass(frozen=True)
class MemberAddress:
    """A member of a group: its system, and the options for reaching other members."""

    system: Attached
    group: str
    access: Access

    async def ask(self, request: Any) -> Any:
        """Send a request to the member and return the response as plain data. Raises `Declined` and
        the errors of `Attached.ask`.

        `request` is a message with plain fields.
        """
        text = json.dumps({"type": wire_name(type(request)), **asdict(request)})
        limit = self.access.timeout_s
        delivery = Deliver(member_path(self.group), text, True, limit)
        answer: Asked = await self.system.ask(delivery, limit + TRANSIT_S)
        return answer.value

    async def ask_leader(self, request: Any) -> Any:
        """Send a request, and return its outcome. If only the leader can handle the request, it is
        sent on to the leader. Waits while a leader is being elected. Raises `Declined` and the
        errors of `ask`.
        """
        loop = asyncio.get_running_loop()
        ends_at = loop.time() + self.access.timeout_s
        while True:
            answers = await self._ask_once(request)
            rejection = _rejection(answers)
            if rejection is None:
                return answers["outcomes"][0]
            if rejection["reason"] not in _TEMPORARY or loop.time() + _PAUSE_S > ends_at:
                raise self._declined(rejection, answers["leader"])
            await asyncio.sleep(_PAUSE_S)

    async def _ask_once(self, request: Any) -> Any:
        """Ask this member. If it rejects the request because another member leads, ask that one."""
        answers = await self.ask(request)
        rejection = _rejection(answers)
        leader = answers["leader"]
        url = answers["members"].get(leader)
        if rejection is None or rejection["reason"] != reasons.NOT_LEADER or url is None:
            return answers
        note(f"forwarding the request to the leader, {leader} at {url}")
        async with attached(_target(leader, url), self.access) as system:
            return await MemberAddress(system, self.group, self.access).ask(request)

    def _declined(self, rejection: dict[str, Any], leader: str) -> Declined:
        reason = rejection["reason"]
        text = str(ChangeRefused(self.group, reason, rejection["detail"]))
        # `unknown` means that the member cannot tell whether the request was carried out.
        if rejection["unknown"]:
            text += "; the change may still have been applied"
        if reason == reasons.NOT_LEADER and leader:
            text += f"; the leader is {leader}"
        elif reason == reasons.NOT_LEADER:
            text += "; there is currently no leader"
        kind = "rejected" if reason in _PERMANENT else "failed"
        return Declined(kind, "ChangeRefused", text)


def _target(member: str, url: str) -> AttachTarget:
    """Return another member's system. It has the name of the member, unless the address names
    another.
    """
    peer = named_peer(url) or member
    return AttachTarget(label=f"{member} at {url}", endpoint=url.partition("?")[0], peer=peer)


def _rejection(answers: dict[str, Any]) -> dict[str, Any] | None:
    """Return the `Refusal` in a member's response, as plain data, or None if it has accepted."""
    outcome = answers["outcomes"][0]
    refused = isinstance(outcome, dict) and outcome.get("type") == wire_name(Refusal)
    return outcome if refused else None


def run_on_member[T](
    words: Words, access: Access, body: Callable[[MemberAddress], Awaitable[T]]
) -> T:
    """Connect to the system of `[ENDPOINT] [GROUP]`, and run `body` with the group's member there.
    Raises UsageError, `Declined`, and the errors of `run_attached`.
    """
    parsed, group, _ = _split_words(words, ())
    return _run(parsed, group, access, body)


def run_at_leader(
    words: Words, access: Access, request: Callable[..., Any], *, needs: Words = ()
) -> tuple[str, Any]:
    """Send a request to a member, or to the leader if only the leader can handle it. `request`
    makes the request from the words that `needs` lists, which follow `ENDPOINT [GROUP]`. Returns
    the group and the outcome.

    Raises the errors of `run_on_member`. An invalid request is a UsageError, raised before anything
    is sent.
    """
    parsed, group, rest = _split_words(words, needs)
    message = request(*rest)
    objection = objection_to(message)
    if objection is not None:
        raise click.UsageError(objection)

    async def ask(member: MemberAddress) -> tuple[str, Any]:
        try:
            return member.group, await member.ask_leader(message)
        except (Declined, NodeNotAnswering) as error:
            if exit_code_of(error) == ExitCode.TIMEOUT:
                note(
                    "the change may still complete: check `holon raft members`, or raise --timeout"
                )
            raise

    return _run(parsed, group, access, ask)


def _split_words(words: Words, needs: Words) -> tuple[Given, str | None, Words]:
    """Split the words into the endpoint, the group, and the words that `needs` lists."""
    parsed = split_words(words, path=False)
    max_words = len(needs) + 1
    if len(parsed.rest) > max_words:
        raise click.UsageError(f"unexpected argument {parsed.rest[max_words]!r}")
    if len(parsed.rest) < len(needs):
        raise click.UsageError(f"expected ENDPOINT [GROUP] {' '.join(needs)}")
    group = parsed.rest[0] if len(parsed.rest) == max_words else None
    return parsed, group, parsed.rest[len(parsed.rest) - len(needs) :]


def _run[T](
    parsed: Given, group: str | None, access: Access, body: Callable[[MemberAddress], Awaitable[T]]
) -> T:
    async def ask(system: Attached) -> T:
        return await body(MemberAddress(system, await _find_group(system, group), access))

    return run_attached(parsed, access, ask)


async def _find_group(system: Attached, name: str | None) -> str:
    """Return the name of the group. If none is named, the system must have exactly one."""
    page: ActorPage = await system.ask(ListActors("/user", "path", 0, _ACTORS_MAX, 1))
    # The path of every member is this prefix, followed by the name of its group.
    prefix = member_path("x").removesuffix("x")
    groups = [row.path.removeprefix(prefix) for row in page.rows if row.path.startswith(prefix)]
    if name is None and len(groups) == 1:
        return groups[0]
    if name in groups:
        assert name is not None
        return name
    if name is None and groups:
        raise Declined(
            "not-found",
            "",
            f"several Raft groups at {system.label}; specify one: " + ", ".join(groups),
        )
    problem = "no Raft group" if name is None else f"no Raft group {name!r}"
    detail = (
        f" (found: {', '.join(groups)})" if groups else ", or the member is still loading its log"
    )
    raise Declined("not-found", "", f"{problem} at {system.label}{detail}")
