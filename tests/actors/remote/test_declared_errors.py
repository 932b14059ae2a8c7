"""`Rejected` and the errors of `raises=` are answers, and keep their classes between nodes."""

import pytest

from holon_actors import Actor, Rejected, RemoteError, handler
from holon_actors.testing import Simulation


class TooLow(Rejected):
    pass


class BankError(Exception):
    pass


class Overdrawn(BankError):
    def __init__(self, cents):
        super().__init__(f"{cents} are missing")
        self.cents = cents


class OfMethod(Exception):
    pass


class BadValue(ValueError):
    pass


class Bug(Exception):
    pass


ERRORS = {error.__name__: error for error in (TooLow, Overdrawn, OfMethod, BadValue, Bug)}


class Desk(Actor, raises=(BankError, ValueError)):
    def __init__(self):
        self.count = 0

    @handler(raises=OfMethod)
    def fail(self, name: str) -> int:
        self.count += 1
        if name:
            raise ERRORS[name](5)
        return self.count


@pytest.mark.parametrize(
    ("name", "seen", "count"),
    [
        ("TooLow", TooLow, 2),
        ("Overdrawn", Overdrawn, 2),
        ("OfMethod", OfMethod, 2),
        ("BadValue", RemoteError, 2),
        ("Bug", RemoteError, 1),
    ],
)
def test_a_declared_error_keeps_its_class_and_spares_the_actor(name, seen, count):
    async def scenario(sim):
        desk = sim.node("b").ref(sim.node("a").spawn(Desk, name="desk").address)
        with pytest.raises(seen) as raised:
            await desk.ask(Desk.fail(name))
        assert getattr(raised.value, "cents", 5) == 5
        assert await desk.ask(Desk.fail("")) == count

    Simulation(seed=1).run(scenario)
