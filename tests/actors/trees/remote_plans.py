"""Random supervision trees with remote children and pools, as values."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random

from holon_actors import (
    Backoff,
    Bounded,
    Directive,
    NodeUnreachable,
    OneForAll,
    OneForOne,
    PerNode,
    Remote,
    RestForOne,
)
from holon_actors.actors.kernel.supervision import Strategy
from tests.actors.trees.plans import Plan

HOME = "home"
LABELS = {"a": {"cpu", "gpu"}, "b": {"cpu"}, "c": {"cpu", "gpu"}}  # by host
BACKOFF_S = 4.0  # longer than any move
WINDOW_S = 1.0  # of the restart limits; shorter than the time between two trials
ROUTINGS = ["round-robin", "least-loaded", "random", "consistent-hash", "broadcast"]
ROUTINGS += ["first-free"] * 2


@dataclass(eq=False)
class RemotePlan(Plan):
    """An actor of the tree. The only child of a pool stands for all its workers."""

    remote: Remote | None = None
    size: int | PerNode | None = None
    routing: str | None = None

    @property
    def is_at_home(self) -> bool:
        """True if its mailbox is in the system that has spawned the tree."""
        parent = self.parent
        return parent is None or (parent.remote is None and parent.is_at_home)

    @property
    def is_per_node(self) -> bool:
        return isinstance(self.parent.size, PerNode)

    @property
    def is_movable(self) -> bool:
        """True for a remote child of home that is not tied to one host."""
        return self.remote is not None and self.is_at_home and not self.is_per_node

    @property
    def is_subscriber(self) -> bool:
        """True if it follows the group of all members, which a bounded mailbox could not."""
        return self.is_movable and self.kind == "plain" and self.mailbox is None

    def allows(self, node: str) -> bool:
        """Return whether a node has the labels, and is among the endpoints if there are any."""
        is_named = not self.remote.nodes or f"sim://{node}" in self.remote.nodes
        return is_named and set(self.remote.requires) <= LABELS.get(node, set())


def random_tree(rng: Random) -> RemotePlan:
    root = RemotePlan("/user", "root", OneForOne(max_restarts=1_000))
    kinds = rng.choice([["actor"], ["actor"], ["pool"], ["actor", "pool"], ["actor", "actor"]])
    for index, kind in enumerate(kinds):
        if kind == "pool":
            root.children.append(_pool(rng, root))
        else:
            root.children.append(_actor(rng, root, f"t{index}", depth=rng.choice([1, 1, 2])))
    return root


def rebalancing_tree(rng: Random) -> RemotePlan:
    """Return a tree whose remote children at home move to any host that joins."""
    root = random_tree(rng)
    for index in range(rng.randint(1, 4)):
        root.children.append(single_child(root, f"r{index}"))
    for plan in root.walk():
        if plan.remote is not None and plan.is_at_home:
            plan.remote = Remote(rebalance=True)
    return root


def single_child(root: RemotePlan, name: str) -> RemotePlan:
    return RemotePlan(f"/user/{name}", "plain", OneForOne(), root, remote=Remote(requires="cpu"))


def _actor(rng: Random, parent: RemotePlan, name: str, depth: int) -> RemotePlan:
    kind = rng.choice(["plain", "supervisor"]) if depth else "plain"
    plan = RemotePlan(f"{parent.path}/{name}", kind, OneForOne(), parent)
    if not plan.is_at_home:
        plan.remote = rng.choice([None, None, Remote(requires="cpu")])
    elif rng.random() < (0.25 if depth else 0.85):
        plan.remote = _remote(rng)
    if depth:
        cls = rng.choice([OneForOne, OneForAll, RestForOne])
        plan.strategy = _strategy(rng, cls, may_decide=plan.remote is None)
    if kind == "plain":
        plan.mailbox = rng.choice([None, None, None, Bounded(4)])
    plan.restart = rng.choice(["permanent", "transient"])
    for index in range(rng.randint(1, 3) if depth else 0):
        plan.children.append(_actor(rng, plan, "abc"[index], rng.randrange(depth)))
    return plan


def _pool(rng: Random, root: RemotePlan) -> RemotePlan:
    strategy = _strategy(rng, rng.choice([OneForOne] * 3 + [OneForAll]), may_decide=True)
    pool = RemotePlan("/user/pool", "pool", strategy, root, routing=rng.choice(ROUTINGS))
    pool.size = rng.choice([PerNode(1), PerNode(2), PerNode(2), 3])
    worker = RemotePlan("/user/pool/worker", "plain", OneForOne(), pool, remote=_remote(rng))
    worker.mailbox = rng.choice([None, None, None, Bounded(4)])
    pool.children.append(worker)
    return pool


def _remote(rng: Random) -> Remote:
    return rng.choice([Remote(), Remote(), Remote(requires="gpu"), Remote("sim://a", "sim://b")])


def _strategy(rng: Random, cls: type[Strategy], *, may_decide: bool) -> Strategy:
    options = {"max_restarts": rng.choice([100, 100, 1, 0]), "window": WINDOW_S}
    if rng.randrange(4) == 0:
        options["backoff"] = Backoff(BACKOFF_S, max=BACKOFF_S, jitter=0.0)
    if may_decide and rng.randrange(2):
        options["decide"] = decide
    return cls(**options)


def decide(error: BaseException) -> Directive:
    """An intended failure is a `ValueError` that names its directive."""
    if isinstance(error, NodeUnreachable):
        return Directive.RESUME  # which restarts too
    return Directive(error.args[0]) if isinstance(error, ValueError) else Directive.RESTART
