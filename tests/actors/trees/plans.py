"""Random supervision trees, as values."""

from __future__ import annotations

from dataclasses import dataclass, field
from random import Random
from typing import NoReturn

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
CLASS_SHUTDOWN_S = 2.0
GRACE_S = 1.0  # between the cancellation of code and its abandonment
BACKOFF_MIN_S = 0.5
BACKOFF_MAX_S = 4.0
ROUNDING_S = 1e-6
WORKERS_MAX = 4
ROUTINGS = ["round-robin", "least-loaded", "random", "consistent-hash", "first-free", "first-free"]


class Failure(Exception):
    """An intended failure. It names the directive that a strategy with `decide` returns."""

    def __init__(self, directive: Directive, owner: object = None) -> None:
        super().__init__(directive.value)
        self.directive = directive
        self.owner = owner
        self.raised_by: object = None  # the actor of a constructor, until its failure is reported


class Refusal(Exception):
    """An error that `raises=` names, and that thus fails no actor."""


class BrokenUserCode(Exception):
    """Raised by user code that the kernel calls outside of handlers and hooks."""


def raise_always(*args: object) -> NoReturn:
    raise BrokenUserCode


class BrokenFailure(Failure):
    """A failure that cannot be printed or compared, and for which `decide` may raise."""

    __str__ = __repr__ = __eq__ = __bool__ = raise_always
    __hash__ = object.__hash__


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
    has_class_shutdown: bool = False  # its `Child` has no `shutdown`
    # The ways in which its first instances end at once: "constructor", "started" or "stop".
    false_starts: list[str] = field(default_factory=list)
    start_timeout_s: float = 10.0
    spawns_in_constructor: bool = False

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]

    @property
    def restarts_groups(self) -> bool:
        return not isinstance(self.strategy, OneForOne)

    @property
    def has_own_shutdown(self) -> bool:
        """False if a stop that the program has requested waits for its code without a limit."""
        return self.parent.kind == "supervisor" or self.shutdown_s != DEFAULT_SHUTDOWN_S

    @property
    def stop_bound_s(self) -> float:
        """The longest time of a stop: the handler, the children and the last hook."""
        children_s = sum(child.stop_bound_s for child in self.children)
        if self.kind == "pool":
            return WORKERS_MAX * children_s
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


def owner_of_a_pool(rng: Random) -> Plan:
    root = Plan("/user", "root", OneForOne(max_restarts=100))
    owner = _node(rng, root, "owner", "plain")
    owner.children.append(_pool(rng, owner))
    root.children.append(owner)
    return root


def find_pool_path(path: str) -> str | None:
    """Return the path of the pool that an actor is, or is a worker of."""
    above, separator, _ = path.partition("/pool")
    return above + separator if separator else None


def nested_supervisors(rng: Random) -> Plan:
    """Return a narrow tree of supervisors, in which failures escalate over several levels."""
    root = parent = Plan("/user", "root", OneForOne(max_restarts=100))
    for _ in range(rng.randint(1, 4)):
        inner = _node(rng, parent, "s", "supervisor")
        parent.children.insert(rng.randint(0, len(parent.children)), inner)
        inner.children = [_node(rng, inner, name, "plain") for name in "ab"[: rng.randint(1, 2)]]
        parent = inner
    return root


def _actor(rng: Random, parent: Plan, name: str, depth: int) -> Plan:
    kind = rng.choice(["plain", "supervisor", "supervisor"]) if depth else "plain"
    plan = _node(rng, parent, name, kind)
    for index in range(rng.randint(1, 4 if depth == 1 else 3) if depth else 0):
        plan.children.append(_actor(rng, plan, "abcd"[index], rng.randrange(depth)))
    if kind == "plain" and rng.randrange(5) == 0:
        plan.children.append(_pool(rng, plan))
    return plan


def _node(rng: Random, parent: Plan, name: str, kind: str) -> Plan:
    strategy = _strategy(rng, rng.choice([OneForOne, OneForAll, RestForOne]))
    plan = Plan(f"{parent.path}/{name}", kind, strategy, parent)
    if kind == "plain":
        plan.mailbox = _mailbox(rng)
        plan.shutdown_s = rng.choice([DEFAULT_SHUTDOWN_S, CLASS_SHUTDOWN_S])
        plan.spawns_in_constructor = rng.randrange(4) == 0
    else:
        plan.start_timeout_s = rng.choice([10.0, 10.0, 1.0])
    if parent.kind == "supervisor":
        plan.restart = rng.choice(["permanent", "permanent", "transient", "temporary"])
        plan.has_class_shutdown = rng.randrange(3) == 0
        if not plan.has_class_shutdown:
            plan.shutdown_s = rng.choice([5.0, 5.0, 0.5, 0.0])
        elif kind == "plain":
            plan.shutdown_s = CLASS_SHUTDOWN_S
        ways = ["constructor", "started", "stop"]
        plan.false_starts = rng.choices(ways, k=rng.choice([0, 0, 0, 0, 1, 2, 5]))
    return plan


def _pool(rng: Random, parent: Plan) -> Plan:
    strategy = _strategy(rng, rng.choice([OneForOne] * 3 + [OneForAll]))
    pool = Plan(f"{parent.path}/pool", "pool", strategy, parent)
    worker = Plan(f"{pool.path}/worker", "plain", OneForOne(), pool, mailbox=_mailbox(rng))
    pool.children.append(worker)
    return pool


def _strategy(rng: Random, cls: type[Strategy]) -> Strategy:
    options = {
        "max_restarts": rng.choice([100, 100, 3, 1, 0]),
        "backoff": rng.choice([None, None, Backoff(BACKOFF_MIN_S, max=BACKOFF_MAX_S, jitter=0.0)]),
    }
    if rng.randrange(2):
        options["decide"] = decide
    return cls(**options)


def decide(error: BaseException) -> Directive:
    if isinstance(error, BrokenFailure) and error.directive is Directive.ESCALATE:
        raise BrokenUserCode  # which escalates too
    return error.directive if isinstance(error, Failure) else Directive.RESTART


def _mailbox(rng: Random) -> Mailbox | None:
    bounded = [Bounded(1), Bounded(2), Bounded(2, "drop-old"), Bounded(1, "drop-new")]
    return rng.choice([None] * 5 + bounded + [Priority(key), Priority(key, 2)])


def key(message: object) -> int:
    """Return the priority of a message, or its key in a pool."""
    if getattr(message, "is_broken", False):
        raise BrokenUserCode
    return getattr(message, "number", 0) % 3
