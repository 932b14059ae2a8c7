"""A reference to an actor cannot be stored, and the error says what to store instead."""

import pytest

from holon_actors import Actor, ActorSystem, CodecError
from holon_actors.persistence.codec.values import dump


class Room(Actor):
    def receive(self, message, sender):
        pass


@pytest.mark.parametrize(
    "wrap", [lambda ref: ref, lambda ref: [ref], lambda ref: {"rooms": (1, ref)}]
)
async def test_the_error_advises_the_key_or_the_address(wrap):
    async with ActorSystem("chat") as system:
        with pytest.raises(CodecError, match=r"store its key, and call system\.cluster\.ref"):
            dump(wrap(system.cluster.ref(Room, "lobby")))
        with pytest.raises(CodecError, match=r"store str\(ref\.address\)"):
            dump(wrap(system.spawn(Room)))
