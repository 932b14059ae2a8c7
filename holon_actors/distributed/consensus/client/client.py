"""`RaftClient`: calls to a group from a program that is not a member of it.

The class owns the actor system and the lifetime of the client. The calls themselves, with their
retries, are in `base_client.py`, which members use too.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Self

from holon_actors.actors import ActorSystem
from holon_actors.actors.remote.endpoints import findable_endpoint
from holon_actors.distributed.consensus.client.base_client import BaseClient
from holon_actors.distributed.consensus.client.request_sender import RequestSender, member_name
from holon_actors.distributed.consensus.client.targets import Targets, checked_members
from holon_actors.distributed.consensus.settings import RaftSettings
from holon_actors.errors import ConfigError

if TYPE_CHECKING:
    from holon_transports.security import Curve


_HEARTBEAT_S = 0.5


class RaftClient:
    """A client of a Raft group. Sends its calls to the leader, and tries the other members if one
    does not respond.

        async with RaftGroup.client(members) as client:
            await client.propose({"add": 1}, timeout=2.0)

    `members` maps the names of some members to their addresses; the client learns the others from
    the group. It connects at the first call. Without a `system` the client creates its own, called
    `name`, with `security` and `insecure`. `settings` should be those of the group. Raises
    `ConfigError` and `InvalidAddress`.
    """

    def __init__(
        self,
        members: Mapping[str, str],
        *,
        group: str = "raft",
        name: str = "raft-client",
        settings: RaftSettings | None = None,
        system: ActorSystem | None = None,
        security: Curve | None = None,
        insecure: bool = False,
    ) -> None:
        members = checked_members(members)
        for url in members.values():
            findable_endpoint(url)
        member_name(group)
        self.group = group
        self._settings = settings or RaftSettings()
        self._targets = Targets(members)
        self._own_system: ActorSystem | None = None
        if system is None:
            system = self._own_system = ActorSystem(
                name, security=security, insecure=insecure, heartbeat=_HEARTBEAT_S
            )
        self._system = system
        self._open_calls: BaseClient | None = None
        self._entered = False
        self._closed = False

    async def propose(self, command: Any, timeout: float | None = None) -> Any:
        """Have all members apply a command, and return the result. See `RaftGroup.propose`."""
        return await self._calls.propose(command, timeout)

    async def read(
        self, request: Any = None, timeout: float | None = None, *, lease: bool = False
    ) -> Any:
        """Query the state machine. See `RaftGroup.read`."""
        return await self._calls.read(request, timeout, lease)

    @property
    def leader(self) -> str | None:
        """The name of the leader, as far as this client knows, or None."""
        self._must_be_entered()
        return self._targets.leader or None

    async def close(self) -> None:
        """Close the session, and shut down the actor system if the client has created it."""
        self._closed = True
        if self._open_calls is not None:
            self._open_calls.close()
            self._open_calls = None
        if self._own_system is not None:
            self._own_system._transfers_end_at = -math.inf  # The caller has given up its calls.
            await self._own_system.shutdown()

    async def __aenter__(self) -> Self:
        self._entered = True
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    def _must_be_entered(self) -> None:
        if not self._entered:
            raise ConfigError("enter the client first: async with RaftGroup.client(...) as client")

    @property
    def _calls(self) -> BaseClient:
        self._must_be_entered()
        if self._closed:
            raise ConfigError("the client is closed: create a new one")
        if self._open_calls is None:
            system = self._system
            system.clock()  # starts the system
            sender = RequestSender(system, self.group, self._targets, self._settings.attempt_s)
            self._open_calls = BaseClient(system, sender, self.group, self._settings)
        return self._open_calls
