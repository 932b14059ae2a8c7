"""Random supervision trees, as values."""

from __future__ import annotations

from dataclasses import dataclass, field
from random import Random

from holon_actors import (
    Backoff,
    Bounded,
    Directive,
    OneForAll,
    OneForOne,
    Priority,
    RestForOne,
)
from holon_actors.actors.kernel.mailbox import Mailbox
from holon_actors.actors.kernel.supervision import Strategy

DEFAULT_SHUTDOWN_S = 10.0
GRACE_S = 1.0  # between the cancellation of code and its abandonment
BACKOFF_MAX_S = 4.0


class Failure(Exception):
    """An intended failure. It names the directive that a strategy with `decide` returns."""

    def __init__(self, directive: Directive, owner: object = None) -> None:
        super().__init__(directive.value)
        self.directive = directive
        self.owner = owner


@dataclass(eq=False)
class Plan:
    """An actor of the tree. `kind` is "plain", "supervisor", "pool" or "root"."""

    path: str
    kind: str
    strategy: Strategy
    parent: Plan | None = field(default=None, repr=False)
    children: list[Plan] = field(default_factory=list)
    mailbox: Mailbox | None = None
    restart: str = "transient"
    shutdown_s: float = DEFAULT_SHUTDOWN_S
    start_timeout_s: float = 10.0
    spawns_in_constructor: bool = False

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]

    @property
    def restarts_groups(self) -> bool:
        return not isinstance(self.strategy, OneForOne)

    @property
    def stop_bound_s(self) -> float:
        """The longest time of a stop: the handler, the children and the last hook."""
        children_s = sum(child.stop_bound_s for child in self.children)
        if self.kind == "supervisor":  # its own code never waits
            return children_s
        return self.shutdown_s + children_s + max(self.shutdown_s, GRACE_S) + 2 * GRACE_S

    def walk(self):
        """Yield all plans below this one."""
        for child in self.children:
            yield child
            yield from child.walk()


def random_tree(rng: Random) -> Plan:
    root = Plan("/user", "root", _strategy(rng, rng.choice([OneForOne] * 4 + [RestForOne])))
    for index in range(rng.choice([1, 1, 2])):
        root.children.append(_actor(rng, root, f"t{index}", depth=rng.choice([1, 1, 2, 2, 3])))
    if rng.randrange(3) == 0:
        root.children.append(_pool(rng, root))
    return root


def only_a_pool(rng: Random) -> Plan:
    root = Plan("/user", "root", OneForOne())
    root.children.append(_pool(rng, root))
    return root


def _actor(rng: Random, parent: Plan, name: str, depth: int) -> Plan:
    kind = rng.choice(["plain", "supervisor", "supervisor"]) if depth else "plain"
    strategy = _strategy(rng, rng.choice([OneForOne, OneForAll, RestForOne]))
    plan = Plan(f"{parent.path}/{name}", kind, strategy, parent)
    if kind == "plain":
        plan.mailbox = _mailbox(rng)
        plan.shutdown_s = rng.choice([DEFAULT_SHUTDOWN_S, 2.0])
        plan.spawns_in_constructor = rng.randrange(4) == 0
    else:
        plan.start_timeout_s = rng.choice([10.0, 10.0, 1.0])
    if parent.kind == "supervisor":
        plan.restart = rng.choice(["permanent", "permanent", "transient", "temporary"])
        plan.shutdown_s = rng.choice([5.0, 5.0, 0.5, 0.0])
    for index in range(rng.randint(1, 4 if depth == 1 else 3) if depth else 0):
        plan.children.append(_actor(rng, plan, "abcd"[index], rng.randrange(depth)))
    return plan


def _pool(rng: Random, root: Plan) -> Plan:
    strategy = _strategy(rng, rng.choice([OneForOne] * 3 + [OneForAll]))
    pool = Plan("/user/pool", "pool", strategy, root)
    worker = Plan("/user/pool/worker", "plain", OneForOne(), pool, mailbox=_mailbox(rng))
    pool.children.append(worker)
    return pool


def _strategy(rng: Random, cls: type[Strategy]) -> Strategy:
    options = {
        "max_restarts": rng.choice([100, 100, 3, 1, 0]),
        "backoff": rng.choice([None, None, Backoff(0.5, max=BACKOFF_MAX_S, jitter=0.0)]),
    }
    if rng.randrange(2):
        options["decide"] = decide
    return cls(**options)


def decide(error: BaseException) -> Directive:
    return error.directive if isinstance(error, Failure) else Directive.RESTART


def _mailbox(rng: Random) -> Mailbox | None:
    bounded = [Bounded(1), Bounded(2), Bounded(2, "drop-old"), Bounded(1, "drop-new")]
    return rng.choice([None] * 5 + bounded + [Priority(_priority), Priority(_priority, 2)])


def _priority(message: object) -> int:
    return getattr(message, "number", 0) % 3
