"""Looks at running systems, for `holon visualize`: each function returns a diagram and its data."""

from __future__ import annotations

from typing import Any

from holon_actors.actors import admin
from holon_actors.cli.attach.connection import Attached, check_complete
from holon_actors.cli.attach.errors import Declined
from holon_actors.cli.attach.session import run_attached
from holon_actors.cli.attach.targets import Access, no_more, split_words
from holon_actors.cli.attach.views import as_data
from holon_actors.cli.commands.raft_member import MemberAddress, run_on_member
from holon_actors.cli.commands.raft_views import without_type
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.mesh_client import describe
from holon_actors.distributed.consensus.wire.requests import Describe
from holon_actors.viz.drawing import Drawing
from holon_actors.viz.system_drawing import draw_actors, draw_node, draw_raft

_ACTORS_MAX = 1_000
_PARENTS_MAX = 100  # each takes a request

Picture = tuple[Drawing, Any]


def actors(words: tuple[str, ...], access: Access) -> Picture:
    """Return the supervision tree of a system."""
    given = split_words(words)
    no_more(given)

    async def look(system: Attached) -> Picture:
        who: admin.Identity = await system.ask(admin.GetIdentity())
        page: admin.ActorPage = await system.ask(admin.ListActors("/user", "path", 0, _ACTORS_MAX))
        check_complete(page, "the others are not drawn", is_limit_chosen=True)
        parents = [row.path for row in page.rows if row.children][:_PARENTS_MAX]
        strategies = {path: await _supervision(system, path) for path in parents}
        return draw_actors(who.system, page.rows, strategies), [as_data(row) for row in page.rows]

    return run_attached(given, access, look)


async def _supervision(system: Attached, path: str) -> str | None:
    try:
        detail: admin.ActorDetail = await system.ask(admin.Inspect(path))
    except Declined:  # the actor has ended since
        return None
    return detail.supervision


def mesh(words: tuple[str, ...], access: Access) -> Picture:
    """Return the mesh as a node sees it."""
    found = run_interruptible(describe(words[0], access))
    return draw_node(found), found


def raft(words: tuple[str, ...], access: Access) -> Picture:
    """Return the Raft group of `[ENDPOINT] [GROUP]`."""

    async def look(member: MemberAddress) -> Picture:
        status: dict[str, Any] = await member.ask(Describe())
        return draw_raft(status), without_type(status)

    return run_on_member(words, access, look)
