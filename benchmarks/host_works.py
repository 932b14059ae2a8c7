"""The part of the table that is about remote children, pools, keyed and stored actors."""

from dataclasses import replace

from benchmarks.units import MICROSECONDS, SECONDS, THOUSANDS_PER_S, Unit
from benchmarks.work import OURS, Entrant, Relative, Work

__all__ = ["HOST_WORKS"]

_UNSUPERVISED = "holon, spawn_remote"
_KEYED = "holon, keyed actor"


def _child(name: str, title: str, size: int, most: float) -> Work:
    return Work(
        name=name,
        title=f"remote child, CPU time: {title}",
        unit=MICROSECONDS,
        entrants=(
            Entrant(system=OURS, worker="holon_hosts", size=size),
            Entrant(
                system=_UNSUPERVISED, worker="holon_hosts", size=size, options=("spawn-remote",)
            ),
        ),
        targets=(Relative(factor=round(1 / most, 2), peers=(_UNSUPERVISED,)),),
    )


def _stored(name: str, title: str, kind: str, factor: float | None) -> tuple[Work, Work]:
    """Return a work with a state of one integer, and the same with an order and without targets."""
    systems = {OURS: kind, _KEYED: "keyed"}
    entrants = tuple(
        Entrant(system=system, worker="holon_stored", size=12_000, options=(option, "postgres"))
        for system, option in systems.items()
    )
    work = Work(
        name=name,
        title=f"stored actors: {title}",
        unit=MICROSECONDS,
        entrants=entrants,
        targets=() if factor is None else (Relative(factor=factor, peers=(_KEYED,)),),
    )
    return work, replace(work, name=f"{name}-order", title=f"{work.title}, 2 kB", targets=())


def _objects(
    name: str, title: str, unit: Unit, factor: float | None, sizes: tuple[int, int] = (1, 1)
) -> Work:
    return Work(
        name=f"objects-{name}",
        title=f"beside Restate: {title}",
        unit=unit,
        entrants=(
            Entrant(system=OURS, worker="virtual_objects", size=sizes[0], options=("postgres",)),
            Entrant(
                system="Restate",
                worker="virtual_objects",
                size=sizes[1],
                options=("restate", "uvloop"),
            ),
        ),
        targets=() if factor is None else (Relative(factor=factor, peers=("Restate",)),),
    )


def _pool(name: str, title: str, size: int, factor: float) -> Work:
    return Work(
        name=name,
        title=f"pool on two hosts, {title}",
        unit=THOUSANDS_PER_S,
        entrants=(
            Entrant(system=OURS, worker="holon_hosts", size=size),
            Entrant(system="Ray", worker="ray_hosts", size=6_400),
            Entrant(
                system="Ray, ActorPool", worker="ray_hosts", size=1_920, options=("actor-pool",)
            ),
        ),
        targets=(Relative(factor=factor, peers=("Ray", "Ray, ActorPool")),),
    )


HOST_WORKS = (
    _child("child-ask", "sequential ask", 6_400, 1.3),
    _child("child-ask-64", "64 asks at once", 64_000, 1.5),
    _child("child-tell", "tell", 256_000, 2.5),
    _pool("pool-ask", "no-op asks", 64_000, 2),
    _pool("pool-1ms", "1 ms of work", 6_400, 1),
    Work(
        name="host-killed",
        title="from a host's kill to the next reply",
        unit=SECONDS,
        entrants=(
            Entrant(system=OURS, worker="holon_hosts", size=1),
            Entrant(system="Ray", worker="ray_hosts", size=1),
        ),
        targets=(Relative(factor=1, peers=("Ray",)),),
    ),
    Work(
        name="keyed-ask",
        title="keyed actors on two hosts, CPU time: ask",
        unit=MICROSECONDS,
        entrants=(
            Entrant(system=OURS, worker="holon_keyed", size=30_000),
            Entrant(system="xoscar", worker="xoscar_keyed", size=10_000),
        ),
        targets=(Relative(factor=4, peers=("xoscar",)),),
    ),
    *_stored("stored-read", "read", "stored", 0.85),
    *_stored("stored-write", "write", "stored", None),
    *_stored("stored-write-behind", "save_every", "save-every", 0.6),
    _objects("write", "write", MICROSECONDS, 12, (20_000, 4_000)),
    _objects("write-order", "write, 2 kB", MICROSECONDS, 5, (10_000, 4_000)),
    _objects("read-order", "read, 2 kB", MICROSECONDS, None, (20_000, 4_000)),
    _objects("id", "write with an id", MICROSECONDS, 6, (10_000, 4_000)),
    _objects("transfer", "transfer", MICROSECONDS, 6, (6_000, 2_000)),
    _objects("write-1", "write, one caller", MICROSECONDS, 4, (1_000, 500)),
    _objects("entry", "one entry of 10,000", MICROSECONDS, None, (1_000, 500)),
    _objects("start", "first reply", SECONDS, 0.7),
    _objects("kill", "gap after a crash", SECONDS, 0.75),
)
