"""The faults of a simulated run as a value, which is printed when the run fails and simplified when
the run is shrunk.

A `FaultPlan` defines which faults may happen and how often; times and victims are drawn. A `Swarm`
draws the plan itself: each run has a random subset of the faults at random rates, which finds more
bugs than all faults at once (Groce et al., "Swarm Testing", 2012). This module only describes
faults. The network, the disks, the store and the nemesis carry them out. The *nemesis* is the task
that crashes, pauses and partitions nodes.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, fields, replace
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.testing._choices.chance import chance
from holon_actors.testing._choices.tape import Stream
from holon_actors.testing._text.showing import short_repr
from holon_actors.testing.delays import Constant, Delay, Exponential, Uniform
from holon_actors.testing.profiles import DiskProfile, LinkProfile, StoreProfile
from holon_actors.typed_values.setting_checks import check_fraction, invalid_setting, require
from holon_actors.util.wire_names import wire_named

PARTITION_KINDS = ("isolate", "split", "one-way", "bridge", "ring")

# The fields of each fault. The first one turns the fault on.
_FAULTS: dict[str, tuple[str, ...]] = {
    "delay": ("delay",),
    "loss": ("loss",),
    "duplicate": ("duplicate",),
    "reorder": ("reorder",),
    "reset": ("reset_every_s",),
    "partition": ("partition_every_s", "partition_lasts_s", "partition_kinds"),
    "slow": ("slow_every_s", "slow_lasts_s", "slow_factor"),
    "clog": ("clog_every_s", "clog_lasts_s"),
    "crash": ("crash_every_s", "crash_lasts_s"),
    "pause": ("pause_every_s", "pause_lasts_s"),
    "busy": ("busy_every_s", "busy_lasts_s"),
    "skew": ("skew_every_s", "skew_drift", "skew_step_s"),
    "disk_survival": ("disk_survival",),
    "disk_torn": ("disk_torn",),
    "disk_sync": ("disk_sync",),
    "disk_error": ("disk_error",),
    "disk_full": ("disk_full",),
    "disk_rot": ("disk_rot",),
    "disk_lies": ("disk_lies",),
    "store_delay": ("store_delay",),
    "store_loss": ("store_loss",),
    "store_late": ("store_late",),
    "store_no_response": ("store_no_response",),
}
_OF_STORE = tuple(fault for fault in _FAULTS if fault.startswith("store_"))

_WITH_START = "a node with a `start`"
_TWO_NODES = "two nodes"
_DISK = "`sim.disk()`"
_STORE = "`sim.store()`"
# What a run needs for a fault to happen, as a warning names it. A fault that is not listed, such as
# a delay, causes no warning in a run without a link or a disk.
_TARGETS = {
    **dict.fromkeys(("crash", "pause", "busy"), _WITH_START),
    **dict.fromkeys(("partition", "reset", "slow", "clog"), _TWO_NODES),
    **dict.fromkeys(("disk_error", "disk_full", "disk_rot", "disk_lies"), _DISK),
    **dict.fromkeys(_OF_STORE, _STORE),
}

_PROBABILITIES = (
    "loss",
    "duplicate",
    "reorder",
    "skew_drift",
    "disk_survival",
    "disk_error",
    "disk_rot",
    "store_loss",
    "store_late",
    "store_no_response",
)


@wire_named("holon_actors.testing.faults.FaultPlan")
@dataclass(frozen=True, kw_only=True, repr=False)
class FaultPlan:
    """Says which faults a simulation injects at random, and how often. The default has none.

    Fields that end in `_every_s` are the mean time between two events of that kind (None: never),
    those that end in `_lasts_s` the mean duration; both are exponentially distributed. Times are
    virtual seconds, probabilities are from 0 to 1. Only nodes with a `start` are crashed, paused
    and made busy. Raises `ConfigError` for invalid values.

    Args:
        delay: The latency of every link. None: 0.1 to 1 ms.
        loss: The probability that a send is lost.
        duplicate: The probability that a send arrives twice.
        reorder: The probability that later sends may overtake a send.
        late_s: The longest extra delay of duplicates and of sends that are overtaken.
        reset_every_s: A connection breaks, and loses all frames in flight.
        partition_every_s: Some nodes cannot reach some others. There is one partition at a time.
        partition_lasts_s: The duration of a partition.
        partition_kinds: The kinds to draw from: "isolate", "split", "one-way", "bridge" and "ring".
        slow_every_s: The delays of a link become `slow_factor` times as long.
        slow_lasts_s: The duration of such a phase.
        slow_factor: At least 1.
        clog_every_s: A link holds back all frames, and delivers them afterwards.
        clog_lasts_s: The duration of such a phase.
        crash_every_s: A node crashes, and restarts with its durable data.
        crash_lasts_s: The time until the restart.
        pause_every_s: A node is suspended, and later continues as if nothing had happened.
        pause_lasts_s: The duration of a pause.
        busy_every_s: A node blocks its event loop, while its connections stay intact.
        busy_lasts_s: The duration of such a phase.
        skew_every_s: The clock of a node changes its speed, and may jump.
        skew_drift: The largest change of speed: 0.05 is 5 % faster or slower. Below 1.
        skew_step_s: The largest jump, forwards or backwards.
        down_max: The number of nodes that may be crashed, paused or busy at the same time. None:
            fewer than half of those with a `start`, but at least one.
        disk_survival: The probability that an unsynced write survives a crash, whether or not
            earlier writes do.
        disk_torn: A crash may leave only the start of an unsynced write.
        disk_sync: The time that a sync takes. None: 1 ms.
        disk_error: The probability that a read, write, truncate or sync fails.
        disk_full: The bytes after which a disk is full. None: never.
        disk_rot: The probability that a read finds a flipped bit.
        disk_lies: A sync may report success without making anything durable.
        store_delay: The time of a request to `sim.store()`, and of its response. None: 0.1 to 1 ms.
        store_loss: The probability that a read or a commit fails, and has no effect.
        store_late: The probability that a commit fails, and is applied some seconds afterwards.
        store_no_response: The probability that a read or a commit is carried out, and then fails.
    """

    delay: Delay | None = None
    loss: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0
    late_s: float = 0.05
    reset_every_s: float | None = None
    partition_every_s: float | None = None
    partition_lasts_s: float = 2.0
    partition_kinds: tuple[str, ...] = PARTITION_KINDS
    slow_every_s: float | None = None
    slow_lasts_s: float = 2.0
    slow_factor: float = 50.0
    clog_every_s: float | None = None
    clog_lasts_s: float = 1.0
    crash_every_s: float | None = None
    crash_lasts_s: float = 2.0
    pause_every_s: float | None = None
    pause_lasts_s: float = 2.0
    busy_every_s: float | None = None
    busy_lasts_s: float = 5.0
    skew_every_s: float | None = None
    skew_drift: float = 0.05
    skew_step_s: float = 0.0
    down_max: int | None = None
    disk_survival: float = 0.0
    disk_torn: bool = False
    disk_sync: Delay | None = None
    disk_error: float = 0.0
    disk_full: int | None = None
    disk_rot: float = 0.0
    disk_lies: bool = False
    store_delay: Delay | None = None
    store_loss: float = 0.0
    store_late: float = 0.0
    store_no_response: float = 0.0

    def __post_init__(self) -> None:
        for name in _PROBABILITIES:
            check_fraction(f"FaultPlan({name})", getattr(self, name))
        for name in ("late_s", "skew_step_s", "down_max", "disk_full"):
            self._reject(name, (getattr(self, name) or 0) < 0, "a number of at least 0")
        for field in fields(self):
            value = getattr(self, field.name)
            if field.name.endswith(("every_s", "lasts_s")) and value is not None:
                expected = "a finite number of seconds above 0"
                self._reject(field.name, not 0 < value < math.inf, expected)
        for name in ("delay", "disk_sync", "store_delay"):
            is_delay = isinstance(getattr(self, name), Constant | Uniform | Exponential | None)
            self._reject(name, not is_delay, "Constant, Uniform, Exponential or None")
        if not self.partition_kinds or set(self.partition_kinds) - set(PARTITION_KINDS):
            expected = f"one or more of {', '.join(PARTITION_KINDS)}"
            raise invalid_setting("FaultPlan(partition_kinds)", self.partition_kinds, expected)
        self._reject("skew_drift", self.skew_drift >= 1, "a number below 1, or clocks would stop")
        self._reject("slow_factor", self.slow_factor < 1, "a number of at least 1")

    def _reject(self, name: str, is_invalid: bool, expected: str) -> None:
        require(f"FaultPlan({name})", getattr(self, name), not is_invalid, expected)

    def __repr__(self) -> str:
        return short_repr(self)

    # Presets

    @classmethod
    def none(cls) -> FaultPlan:
        """Return a plan without faults."""
        return cls()

    @classmethod
    def lossy(cls) -> FaultPlan:
        """Return a plan for a bad network between healthy nodes: long delays, lost, duplicated and
        reordered frames, and broken connections.
        """
        return cls(delay=Exponential(0.01), loss=0.1, duplicate=0.1, reorder=0.1, reset_every_s=2.0)

    @classmethod
    def swarm(cls, **worst: Any) -> Swarm:
        """Return a swarm, which draws a new plan for each seed: a random subset of the faults at
        random strengths.

        `worst` changes the strongest form of the faults. Giving the first field of a fault its
        default value (`crash_every_s=None`, `loss=0.0`) turns the fault off. Faults that even a
        correct program cannot hide (`disk_error`, `disk_full`, `disk_rot`, `disk_lies` and
        `skew_step_s`) happen only if given here. So does `busy_every_s`.
        """
        return Swarm(worst=replace(_WORST, **worst))

    # For shrinking

    @property
    def active(self) -> tuple[str, ...]:
        """The names of the faults that are turned on."""
        return tuple(
            name
            for name, (switch, *_) in _FAULTS.items()
            if getattr(self, switch) != _DEFAULTS[switch]
        )

    def without(self, fault: str) -> FaultPlan:
        """Return the plan with one fault turned off. Raises `ConfigError` for an unknown fault."""
        if fault not in _FAULTS:
            raise ConfigError(f"{fault!r} is not a fault; expected one of {', '.join(_FAULTS)}")
        return replace(self, **{name: _DEFAULTS[name] for name in _FAULTS[fault]})

    def _without_target(
        self, *, starts: int, nodes: int, disks: int, stores: int
    ) -> dict[str, str]:
        """Return the faults that a run with these parts cannot have, with what each one needs."""
        has = {_WITH_START: starts, _TWO_NODES: nodes + stores > 1, _DISK: disks, _STORE: stores}
        needs = {fault: _TARGETS[fault] for fault in self.active if fault in _TARGETS}
        return {fault: target for fault, target in needs.items() if not has[target]}

    # For the network, the disks and the store

    def link_profile(self) -> LinkProfile:
        """Return the profile of all links."""
        profile = LinkProfile(
            loss=self.loss, duplicate=self.duplicate, reorder=self.reorder, late_s=self.late_s
        )
        return profile if self.delay is None else replace(profile, delay=self.delay)

    def disk_profile(self) -> DiskProfile:
        """Return the profile of all disks."""
        profile = DiskProfile(
            survival=self.disk_survival,
            torn=self.disk_torn,
            error=self.disk_error,
            capacity=self.disk_full,
            rot=self.disk_rot,
            lies=self.disk_lies,
        )
        return profile if self.disk_sync is None else replace(profile, sync=self.disk_sync)

    def store_profile(self) -> StoreProfile:
        """Return the profile of the store."""
        profile = StoreProfile(
            loss=self.store_loss, late=self.store_late, no_response=self.store_no_response
        )
        return profile if self.store_delay is None else replace(profile, delay=self.store_delay)


_DEFAULTS: dict[str, Any] = {field.name: field.default for field in fields(FaultPlan)}

_WORST = FaultPlan(
    delay=Exponential(0.1),
    loss=0.3,
    duplicate=0.3,
    reorder=0.5,
    late_s=1.0,
    reset_every_s=0.5,
    partition_every_s=1.0,
    slow_every_s=0.5,
    clog_every_s=0.5,
    crash_every_s=1.0,
    pause_every_s=1.0,
    skew_every_s=2.0,
    disk_survival=0.5,
    disk_torn=True,
    disk_sync=Exponential(0.05),
    store_delay=Exponential(0.1),
    store_loss=0.1,
    store_late=0.1,
    store_no_response=0.1,
)

_HALVINGS = 5  # strengths from 1 down to 1/16 of the worst


@wire_named("holon_actors.testing.faults.Swarm")
@dataclass(frozen=True, kw_only=True)
class Swarm:
    """A source of random fault plans, created by `FaultPlan.swarm`. `worst` is the plan with all
    faults at their strongest.
    """

    worst: FaultPlan

    def draw(self, stream: Stream) -> FaultPlan:
        """Draw a plan. Each fault is on with probability 1/2, at a strength from 1/16 to all of its
        worst.
        """
        return self._draw_for_store(self._draw_for_nodes(stream), stream)

    # A run draws the faults of the store only when it first uses the store. So the plan of a run
    # without a store does not list them.

    def _draw_for_nodes(self, stream: Stream) -> FaultPlan:
        plan = replace(self.worst, **{name: _DEFAULTS[name] for name in _OF_STORE})
        plan = self._draw(plan, plan.active, stream)
        if not {"duplicate", "reorder"} & set(plan.active):
            plan = replace(plan, late_s=_DEFAULTS["late_s"])
        return plan

    def _draw_for_store(self, plan: FaultPlan, stream: Stream) -> FaultPlan:
        return self._draw(plan, [name for name in self.worst.active if name in _OF_STORE], stream)

    def _draw(self, plan: FaultPlan, faults: Sequence[str], stream: Stream) -> FaultPlan:
        """Turn each of `faults` off, or on at a random strength, and return the changed plan."""
        for fault in faults:
            if chance(stream, f"swarm {fault}", 0.5):
                switch = _FAULTS[fault][0]
                halvings = _HALVINGS - 1 - stream.draw(f"swarm {fault} strength", _HALVINGS)
                weaker = _weakened(switch, getattr(self.worst, switch), 0.5**halvings)
                plan = replace(plan, **{switch: weaker})
            else:
                plan = plan.without(fault)
        return plan


def _weakened(switch: str, worst: Any, part: float) -> Any:
    """Return the value for the field `switch` that has a share `part` of the effect of `worst`."""
    match worst:
        case _ if switch in ("disk_torn", "disk_full", "disk_lies"):
            return worst
        case int() | float():
            if switch.endswith("every_s"):  # a longer interval is the weaker fault
                return _rounded(worst / part)
            return _rounded(worst * part)
        case Constant(s):
            return Constant(_rounded(s * part))
        case Uniform(low_s, high_s):
            return Uniform(low_s, max(low_s, _rounded(high_s * part)))
        case Exponential(mean_s, low_s):
            return Exponential(_rounded(mean_s * part), low_s)
    raise AssertionError(f"{switch}: {worst!r}")


def _rounded(value: float) -> float:
    return float(f"{value:.3g}")  # short numbers are easier to read in a report
