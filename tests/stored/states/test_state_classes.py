"""Which state class an entity or a stored actor inherits from its bases."""

from abc import ABC
from dataclasses import dataclass
from typing import TypeVar

import pytest

from holon_actors import ActorSystem, ConfigError, DurableEngine, Entity, StoredActor

S = TypeVar("S")


@dataclass
class Basic:
    plan: str = "basic"


@dataclass
class Premium:
    plan: str = "premium"


def make_classes(root):
    """Return the subclasses of `root` by their plan."""

    class Audited(root):
        pass

    class Abstract(root, ABC):
        pass

    class Typed(root[S]):
        pass

    class Account(root[Basic]):
        pass

    class Logged(Account):
        pass

    class Upgraded(Account, root[Premium]):
        pass

    class MixinFirst(Audited, Account):
        pass

    class MixinLast(Account, Audited):
        pass

    class AbstractFirst(Abstract, Account):
        pass

    class Diamond(Logged, Upgraded):
        pass

    class Bound(Audited, Typed[Premium]):
        pass

    return {"basic": [MixinFirst, MixinLast, AbstractFirst], "premium": [Diamond, Bound]}


def list_cases(root):
    return [
        pytest.param(cls, plan, id=cls.__name__)
        for plan, classes in make_classes(root).items()
        for cls in classes
    ]


@pytest.mark.parametrize(("base", "plan"), list_cases(Entity))
async def test_a_mixin_does_not_hide_the_state_class_of_an_entity(base, plan):
    class Customer(base):
        def receive(self, message, sender):
            return self.state.plan

    async with DurableEngine(":memory:", entities=[Customer]) as engine:
        assert await engine.ref(Customer, "ada").ask("plan") == plan


@pytest.mark.parametrize(("base", "plan"), list_cases(StoredActor))
async def test_a_mixin_does_not_hide_the_state_class_of_a_stored_actor(base, plan):
    class Customer(base):
        def receive(self, message, sender):
            return self.state.plan

    async with ActorSystem("shop") as system:
        system.cluster.host(Customer, store=":memory:")
        assert await system.cluster.ref(Customer, "ada").ask("plan", 30) == plan


def test_an_entity_without_a_state_class_is_advised_to_stay_an_entity():
    class Untyped(Entity):
        pass

    with pytest.raises(ConfigError, match=r"derive it from Entity\[State\]"):
        DurableEngine(":memory:", entities=[Untyped])
