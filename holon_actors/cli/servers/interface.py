"""What a server must offer so that `serving.serve` can run it, and what it prints at its start."""

from __future__ import annotations

from collections.abc import Awaitable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NoReturn, Protocol

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem


@dataclass(frozen=True)
class Announcement:
    """What a server prints once it has started: `text`, or `fields` with `--json`."""

    text: str
    fields: dict[str, Any]


class Server(Protocol):
    """The methods of a server that `serve` uses."""

    @property
    def why_not_ready(self) -> str | None: ...

    @property
    def systems(self) -> tuple[ActorSystem, ...]: ...

    def metrics(self) -> str | Awaitable[str]: ...

    async def serve_forever(self) -> NoReturn: ...

    async def drain(self, timeout: float) -> int: ...
