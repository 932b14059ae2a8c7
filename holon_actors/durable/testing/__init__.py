"""The real engine on a store in memory and a virtual clock, for tests of applications."""

from holon_actors.durable.testing.case_engine import CaseEngine, Crash
from holon_actors.durable.testing.engine import DrivenEngine
from holon_actors.durable.testing.errors import InjectedError, JobStuck
from holon_actors.durable.testing.points import FAULTS, Points, Reached
from holon_actors.durable.testing.timeline import Call, Entry, Timeline
from holon_actors.durable.testing.waiting_thread import WaitingThread

__all__ = [
    "FAULTS",
    "Call",
    "CaseEngine",
    "Crash",
    "DrivenEngine",
    "Entry",
    "InjectedError",
    "JobStuck",
    "Points",
    "Reached",
    "Timeline",
    "WaitingThread",
]
