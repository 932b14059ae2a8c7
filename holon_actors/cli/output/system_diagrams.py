"""Asks a running system for what `holon visualize` draws: its actors, its mesh or a Raft group.

Each function returns a `Picture`: the drawing, and the same facts as data for `--json`.
"""

from dataclasses import asdict
from typing import Any

from holon_actors.actors import admin
from holon_actors.cli.attach.connection import Attached, check_complete
from holon_actors.cli.attach.errors import Declined
from holon_actors.cli.attach.session import run_attached
from holon_actors.cli.attach.targets import Access, no_more, split_words
from holon_actors.cli.commands.raft_member import MemberAddress, run_on_member
from holon_actors.cli.commands.raft_views import without_type
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.mesh_client import describe
from holon_actors.distributed.consensus.wire.requests import Describe
from holon_actors.viz.drawing import Drawing
from holon_actors.viz.system_drawing import draw_actors, draw_node, draw_raft

_ACTORS_MAX = 1_000
# The supervision strategy is shown for at most this many parents, as each takes a request.
_PARENTS_MAX = 100

Picture = tuple[Drawing, Any]


def actors(words: tuple[str, ...], access: Access) -> Picture:
    """Return the supervision tree of a system."""
    parsed = split_words(words)
    no_more(parsed)

    async def look(system: Attached) -> Picture:
        identity: admin.Identity = await system.ask(admin.GetIdentity())
        page: admin.ActorPage = await system.ask(admin.ListActors("/user", "path", 0, _ACTORS_MAX))
        check_complete(page, "the others are not drawn", is_limit_chosen=True)
        parents = [row.path for row in page.rows if row.children][:_PARENTS_MAX]
        strategies = {path: await _supervision(system, path) for path in parents}
        return draw_actors(identity.system, page.rows, strategies), [
            asdict(row) for row in page.rows
        ]

    return run_attached(parsed, access, look)


async def _supervision(system: Attached, path: str) -> str | None:
    try:
        detail: admin.ActorDetail = await system.ask(admin.Inspect(path))
    except Declined:  # the actor has ended since
        return None
    return detail.supervision


def mesh(words: tuple[str, ...], access: Access) -> Picture:
    """Return the mesh as a node sees it."""
    description = run_interruptible(describe(words[0], access))
    return draw_node(description), description


def raft(words: tuple[str, ...], access: Access) -> Picture:
    """Return the Raft group of `[ENDPOINT] [GROUP]`."""

    async def look(member: MemberAddress) -> Picture:
        status: dict[str, Any] = await member.ask(Describe())
        return draw_raft(status), without_type(status)

    return run_on_member(words, access, look)
