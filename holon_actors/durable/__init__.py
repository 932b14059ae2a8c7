"""Durable flows and entities: jobs and actors whose progress and state are in a store."""

from holon_transports.errors import CodecError

from holon_actors.actors import ActorNotFound, AskDeadlock, AskTimeout, MailboxFull, NodeUnreachable
from holon_actors.durable.client.job_client import DurableJob
from holon_actors.durable.client.reports import DurableJobDetails, InvalidEvent, StepInfo
from holon_actors.durable.client.schedule_reports import ScheduleInfo
from holon_actors.durable.codec.values import ValueTooLarge
from holon_actors.durable.engine import DurableEngine
from holon_actors.durable.entities.entity import Entity, JobUpdate
from holon_actors.durable.entities.refs import EntityRef
from holon_actors.durable.errors import JobPaused, StateUnreadable, StoreUnavailable
from holon_actors.durable.schedules.schedule import Schedule
from holon_actors.errors import ConfigError, OutcomeUnknown
from holon_actors.flows.errors import FlowTimeout
from holon_actors.jobs import JobCancelled, JobInfo, JobNotFound, JobTimeout
from holon_actors.serving.errors import KeyReused

__all__ = [
    "ActorNotFound",
    "AskDeadlock",
    "AskTimeout",
    "CodecError",
    "ConfigError",
    "DurableEngine",
    "DurableJob",
    "DurableJobDetails",
    "Entity",
    "EntityRef",
    "FlowTimeout",
    "InvalidEvent",
    "JobCancelled",
    "JobInfo",
    "JobNotFound",
    "JobPaused",
    "JobTimeout",
    "JobUpdate",
    "KeyReused",
    "MailboxFull",
    "NodeUnreachable",
    "OutcomeUnknown",
    "Schedule",
    "ScheduleInfo",
    "StateUnreadable",
    "StepInfo",
    "StoreUnavailable",
    "ValueTooLarge",
]
