"""Collects the contents of a bug report from one node and from the members of its cluster.

The dump also lists missing responses, with the node, the request and the time waited.
"""

import asyncio
import platform
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from typing import Any

from holon_actors.actors import admin
from holon_actors.actors.remote.endpoints import endpoint_text
from holon_actors.cli.attach.connection import Attached, attached
from holon_actors.cli.attach.targets import Access, AttachTarget
from holon_actors.errors import HolonError
from holon_actors.version import __version__

_FORMAT = 1  # the version of the dump's layout
_ACTORS_MAX = 10_000
_DETAILS_MAX = 100  # the most busy actors whose details are fetched

# The sections of a node's dump, and the request that fetches each.
_QUESTIONS: dict[str, Any] = {
    "facts": admin.GetFacts(),
    "actors": admin.ListActors("/", "depth", 0, _ACTORS_MAX),
    "tree": admin.ListActors("/", "path", 0, _ACTORS_MAX),
    "busy": admin.ListActors("/", "busy", 0, _DETAILS_MAX),
    "stacks": admin.GetStacks(),
    "events": admin.GetSystemEvents(),
}


@dataclass
class Dump:
    """The responses of the nodes, and a list of missing responses."""

    nodes: list[dict[str, Any]] = field(default_factory=list)
    missing: list[dict[str, Any]] = field(default_factory=list)

    def document(self) -> dict[str, Any]:
        """Return the dump as plain data."""
        return {
            "holon_dump": _FORMAT,
            "taken_at": datetime.now(UTC).isoformat(timespec="seconds"),
            "taken_by": {"version": __version__, "python": platform.python_version()},
            "nodes": self.nodes,
            "missing": self.missing,
        }

    def miss(self, node: str, section: str, after_s: float, reason: str) -> None:
        """Record a missing response."""
        entry = {"node": node, "what": section, "after_s": round(after_s, 3), "reason": reason}
        self.missing.append(entry)


async def gather(system: Attached, access: Access, *, cluster: bool) -> Dump:
    """Return the dump of a system, and with `cluster` of every known member.

    Raises `HolonError` if the system does not respond.
    """
    dump = Dump()
    facts = await _add_node(dump, system)
    if cluster:
        for member in facts.get("members", []):
            await _add_member(dump, member, facts, access)
    return dump


async def _add_node(dump: Dump, system: Attached) -> dict[str, Any]:
    """Add one node, and return its facts. Raises `HolonError` if the node does not respond."""
    identity = await system.ask(admin.GetIdentity())
    sections: dict[str, Any] = {"node": system.label, "identity": asdict(identity)}
    for section, question in _QUESTIONS.items():
        answer = await _response_to(dump, system, section, question)
        if system.blocked is not None and "blocked" not in sections:
            # Note once what blocks the loop. The response within it has its own section.
            sections["blocked"] = asdict(system.blocked) | {"answer": None}
        if answer is not None:
            sections[section] = answer if isinstance(answer, dict) else asdict(answer)
        for gap in _gaps(section, answer):
            dump.miss(system.label, section, 0.0, gap)
        if section == "busy" and isinstance(answer, admin.ActorPage):
            sections[section] = await _details(dump, system, answer)
    dump.nodes.append(sections)
    facts: dict[str, Any] = sections.get("facts", {})
    return facts


def _gaps(section: str, answer: Any) -> list[str]:
    """Describe what a response lacks. "actors" is skipped, as it lacks the same as "tree"."""
    if isinstance(answer, admin.Stacks) and answer.tasks_left_out:
        return [f"{answer.tasks_left_out} tasks are left out"]
    if section == "actors" or not isinstance(answer, admin.ActorPage):
        return []
    is_cut = answer.total > len(answer.rows)
    if section == "busy":
        # The list is sorted, so it lacks busy actors only if its last actor is still a busy one.
        if is_cut and answer.rows[-1].current_message is not None:
            return [f"it has the {len(answer.rows)} actors that are busy longest"]
        return []
    gaps = [f"the children of {path} are left out" for path in answer.unlisted]
    if is_cut:
        gaps.append(f"it has {len(answer.rows)} of {answer.total} actors")
    return gaps


async def _details(dump: Dump, system: Attached, page: admin.ActorPage) -> list[Any]:
    """Return the full details, with stacks, of the actors that are handling a message."""
    busy = [row.path for row in page.rows if row.current_message is not None]
    answers = [
        await _response_to(dump, system, f"actor {path}", admin.Inspect(path)) for path in busy
    ]
    return [asdict(answer) for answer in answers if answer is not None]


async def _response_to(dump: Dump, system: Attached, section: str, question: Any) -> Any:
    """Return the response to a request. If it fails, note that in the dump and return None."""
    loop = asyncio.get_running_loop()
    started = loop.time()
    try:
        return await system.ask(question)
    except HolonError as error:
        dump.miss(system.label, section, loop.time() - started, str(error))
        return None


async def _add_member(
    dump: Dump, member: dict[str, Any], facts: dict[str, Any], access: Access
) -> None:
    """Add another member of the cluster, unless it is the node that listed it."""
    name = member["name"]
    address = member["address"]
    is_gone = address is None or member["state"] in ("left", "down")
    if is_gone or endpoint_text(address) == facts["endpoint"]:
        return
    target = AttachTarget(label=f"{name}@{address}", endpoint=address, peer=name)
    loop = asyncio.get_running_loop()
    started = loop.time()
    try:
        async with attached(target, access) as system:
            await _add_node(dump, system)
    except HolonError as error:
        dump.miss(target.label, "everything", loop.time() - started, str(error))
