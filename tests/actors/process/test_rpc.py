"""The connection between an actor's process and its system."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from holon_actors import ActorSystem, DeadLetter
from holon_actors.actors.process.rpc import RpcConnection
from tests.actors.kit import Echo, Heard


async def test_a_tell_that_finds_the_pipe_full_is_a_dead_letter(system: ActorSystem) -> None:
    letters = Heard(system, DeadLetter)
    full_pipe: Any = SimpleNamespace(unsent_bytes=2**60)
    ref = system.spawn(Echo)
    RpcConnection(system, full_pipe).tell(ref, "too much", None)
    assert [(letter.message, letter.reason) for letter in letters] == [("too much", "link-full")]
