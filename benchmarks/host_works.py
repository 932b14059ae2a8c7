"""The part of the table that is about remote children, pools and keyed actors."""

from benchmarks.units import MICROSECONDS, SECONDS, THOUSANDS_PER_S
from benchmarks.work import OURS, Entrant, Relative, Work

__all__ = ["HOST_WORKS"]

_UNSUPERVISED = "holon, spawn_remote"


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
)
