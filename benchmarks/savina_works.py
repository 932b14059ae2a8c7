"""The part of the table that has the standard workloads of actor runtimes."""

from benchmarks.units import MICROSECONDS
from benchmarks.work import OURS, Entrant, Relative, Work

_RUNS = 10  # The runs of a workload in one measurement.


def _build_entrant(system: str, *options: str) -> Entrant:
    library, _, _ = system.lower().partition(",")
    return Entrant(system=system, worker=f"savina.on_{library}", size=_RUNS, options=options)


def _build_work(name: str, unit: str, *libraries: Entrant, has_target: bool = True) -> Work:
    target = Relative(factor=1, peers=tuple(library.system for library in libraries))
    return Work(
        name=f"savina-{name}",
        title=f"Savina: {name}, CPU per {unit}",
        unit=MICROSECONDS,
        entrants=(_build_entrant(OURS), *libraries, _build_entrant("asyncio")),
        targets=(target,) if has_target else (),
    )


_THESPIAN = _build_entrant("Thespian")
_PYKKA = (_build_entrant("Pykka"), _build_entrant("Pykka, one core", "one-core"))

SAVINA_WORKS = (
    _build_work("counting", "message", *_PYKKA, _THESPIAN),
    _build_work("ring", "message", _THESPIAN),
    _build_work("ring-async", "hop", _THESPIAN, has_target=False),
    _build_work("big", "message", _THESPIAN),
    _build_work("banking", "transfer", _build_entrant("xoscar")),
    _build_work("fibonacci", "actor", _THESPIAN),
    _build_work("skynet", "actor", _THESPIAN),
)
