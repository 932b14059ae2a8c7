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
    LoadedSource,
    PoisonMessage,
    Thespian_ActorStatus,
    Thespian_StatusReq,
    Thespian_SystemStatus,
    ThespianGeneration,
    ThespianWatch,
    UnloadedSource,
    ValidatedSource,
    ValidateSource,
    WakeupMessage,
    WatchMessage,
)
from holon_actors.compat.thespian.system import ActorSystem, ExternalContext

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
    "ExternalContext",
    "InvalidActorAddress",
    "InvalidActorSourceHash",
    "InvalidActorSpecification",
    "LoadedSource",
    "NoCompatibleSystemForActor",
    "PoisonMessage",
    "ThespianGeneration",
    "ThespianWatch",
    "Thespian_ActorStatus",
    "Thespian_StatusReq",
    "Thespian_SystemStatus",
    "UnloadedSource",
    "UnsupportedByHolon",
    "ValidateSource",
    "ValidatedSource",
    "WakeupMessage",
    "WatchMessage",
    "adapted",
    "requireCapability",
]
