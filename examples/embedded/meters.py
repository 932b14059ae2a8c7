"""The actor that the other programs of this directory use."""

from holon_actors import Actor, handler


class Meter(Actor):
    total = 0

    @handler
    def add(self, amount: int) -> int:
        self.total += amount
        return self.total
