"""Thespian's interface on Holon's actors.

In a Thespian program, replace `from thespian.actors import *` by `from holon_actors.compat.thespian
import *`, and `thespian.troupe`, `thespian.transient` and `thespian.initmsgs` by the modules of the
same names here. The manual's migration guide lists the differences.
"""

from holon_actors.compat.thespian._adapter import adapted
from holon_actors.compat.thespian.actor import Actor, ActorTypeDispatcher, requireCapability
from holon_actors.compat.thespian.address import ActorAddress
from holon_actors.compat.thespian.errors import (
    ActorSystemException,
    ActorSystemFailure,
    ActorSystemRequestTimeout,
    ActorSystemStartupFailure,
    InvalidActorAddress,
    InvalidActorSourceHash,
    InvalidActorSpecification,
    NoCompatibleSystemForActor,
    UnsupportedByHolon,
)
from holon_actors.compat.thespian.messages import (
    ActorExitRequest,
    ActorSystemConventionUpdate,
    ActorSystemMessage,
    ChildActorExited,
    DeadEnvelope,
    PoisonMessage,
    ThespianGeneration,
    ThespianWatch,
    WakeupMessage,
    WatchMessage,
)
from holon_actors.compat.thespian.system import ActorSystem

__all__ = [
    "Actor",
    "ActorAddress",
    "ActorExitRequest",
    "ActorSystem",
    "ActorSystemConventionUpdate",
    "ActorSystemException",
    "ActorSystemFailure",
    "ActorSystemMessage",
    "ActorSystemRequestTimeout",
    "ActorSystemStartupFailure",
    "ActorTypeDispatcher",
    "ChildActorExited",
    "DeadEnvelope",
    "InvalidActorAddress",
    "InvalidActorSourceHash",
    "InvalidActorSpecification",
    "NoCompatibleSystemForActor",
    "PoisonMessage",
    "ThespianGeneration",
    "ThespianWatch",
    "UnsupportedByHolon",
    "WakeupMessage",
    "WatchMessage",
    "adapted",
    "requireCapability",
]
