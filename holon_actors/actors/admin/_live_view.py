"""Answers the requests of `watch_messages`."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any

from holon_actors.actors.admin import _control
from holon_actors.actors.admin._actor_watch import ActorWatch
from holon_actors.actors.admin._diagnostics import links_of, members_of
from holon_actors.actors.admin._log_tail import LogTail
from holon_actors.actors.admin._plain import plain
from holon_actors.actors.admin._queries import QueryHandler, attempt, not_found
from holon_actors.actors.admin.messages import Asked, LoopBlocked
from holon_actors.actors.admin.watch_messages import (
    AskActor,
    FindActors,
    GetActorChanges,
    GetNodes,
    GetSystemLog,
)

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem

__all__ = ["LIVE", "LiveView"]

LIVE = (GetActorChanges, GetSystemLog, FindActors, GetNodes, AskActor)


class LiveView:
    """What clients see that show a system live. `keep_log` keeps lines before the first request."""

    def __init__(self, system: ActorSystem, queries: QueryHandler, keep_log: bool) -> None:
        self._system = system
        self._actors = ActorWatch(system)
        self._queries = queries
        self._log = LogTail()
        if keep_log:
            self._log.open()

    async def answer(self, request: Any) -> Any:
        """Return the answer to one of the requests in `LIVE`."""
        match request:
            case GetActorChanges():
                return await self._actors.changes(request)
            case FindActors(kinds=kinds):
                return await self._actors.find(kinds)
            case GetNodes():
                node = self._system._node
                links = [] if node is None else links_of(node)
                return {"members": members_of(self._system), "links": links}
            case GetSystemLog(after=after):
                self._log.open()
                return self._log.page(after)
            case AskActor():
                return await self._ask(request)

    def answer_blocked(self, request: Any) -> LoopBlocked:
        """Answer any request from another thread while the event loop is blocked."""
        blocked = self._queries.answer_blocked(request)
        if blocked.answer is not None:
            return blocked
        return replace(blocked, answer=attempt(self._answer_now, request))

    def _answer_now(self, request: Any) -> Any:
        """A client that has the actors already keeps them as they are."""
        match request:
            case GetActorChanges(table=""):
                return self._actors.all_actors()
            case GetSystemLog(after=after):
                return self._log.page(after)
        return None

    async def _ask(self, request: AskActor) -> Any:
        tops = [] if self._queries.is_root(request.path) else self._queries.tops(request.path)
        if not tops:
            return not_found(request.path)
        try:
            return Asked(plain(await tops[0].ask(request.question, request.timeout_s)))
        except Exception as error:  # noqa: BLE001  # an error of the actor is the answer
            return _control.refusal(error)

    def close(self) -> None:
        """Forget what was kept."""
        self._actors.close()
        self._log.close()
