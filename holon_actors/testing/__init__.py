"""Testing of durable applications, and of concurrent programs and whole clusters.

`TestEngine` runs jobs and stored actors in memory and skips time, `crash_test` tries a fault at
each of their steps, and `check_replay` checks saved jobs against new code. `get_effects` shows what
a stored actor has done in direct calls.

`Simulation` runs one scenario, `explore` runs it under many seeds, `simulated` does so in pytest,
and `check_linearizable` checks a history of calls. The modules `strategies` and `stateful` have
strategies and a state machine for Hypothesis. Delays and time limits are in seconds of virtual
time.
"""

from holon_actors.durable.testing import Call, InjectedError, JobStuck
from holon_actors.testing import models
from holon_actors.testing._choices.tape import Tape
from holon_actors.testing.conditions import always, eventually
from holon_actors.testing.crashes import crash_test
from holon_actors.testing.delays import Constant, Delay, Exponential, Uniform
from holon_actors.testing.direct_calls import get_effects
from holon_actors.testing.disk import SimDisk
from holon_actors.testing.engine import BlockingTestEngine, TestEngine
from holon_actors.testing.errors import (
    AskCycle,
    CrashTestFailed,
    ExpectationFailed,
    InvalidHistory,
    InvariantBroken,
    LivenessFailed,
    NotDeterministic,
    NotInTime,
    RealWorldRefused,
    SimulationDeadlock,
    SimulationNotRunning,
    StepLimitReached,
    TapeMalformed,
    TapeMismatch,
    TimeLimitReached,
    UnhandledErrors,
    UnknownCall,
    UnknownNode,
)
from holon_actors.testing.explore import Exploration, explore, lively
from holon_actors.testing.failure import Run, SimulationFailure
from holon_actors.testing.faults import FaultPlan, Swarm
from holon_actors.testing.linearizability import Model, Operation, Verdict, check_linearizable
from holon_actors.testing.network import SimNetwork
from holon_actors.testing.probes import Probe
from holon_actors.testing.profiles import DiskProfile, LinkProfile, LinkStatistics, StoreProfile
from holon_actors.testing.replay_checks import check_replay
from holon_actors.testing.simulated import simulated
from holon_actors.testing.simulation import Simulation
from holon_actors.testing.store import SimStore
from holon_actors.testing.trace import Event, Trace

__all__ = [
    "AskCycle",
    "BlockingTestEngine",
    "Call",
    "Constant",
    "CrashTestFailed",
    "Delay",
    "DiskProfile",
    "Event",
    "ExpectationFailed",
    "Exploration",
    "Exponential",
    "FaultPlan",
    "InjectedError",
    "InvalidHistory",
    "InvariantBroken",
    "JobStuck",
    "LinkProfile",
    "LinkStatistics",
    "LivenessFailed",
    "Model",
    "NotDeterministic",
    "NotInTime",
    "Operation",
    "Probe",
    "RealWorldRefused",
    "Run",
    "SimDisk",
    "SimNetwork",
    "SimStore",
    "Simulation",
    "SimulationDeadlock",
    "SimulationFailure",
    "SimulationNotRunning",
    "StepLimitReached",
    "StoreProfile",
    "Swarm",
    "Tape",
    "TapeMalformed",
    "TapeMismatch",
    "TestEngine",
    "TimeLimitReached",
    "Trace",
    "UnhandledErrors",
    "Uniform",
    "UnknownCall",
    "UnknownNode",
    "Verdict",
    "always",
    "check_linearizable",
    "check_replay",
    "crash_test",
    "eventually",
    "explore",
    "get_effects",
    "lively",
    "models",
    "simulated",
]
