"""Entities: actors that are addressed by key, with state in a store and one owner."""

from typing import TYPE_CHECKING

from holon_actors.util.lazy_names import on_first_use

if TYPE_CHECKING:
    from holon_actors.durable.entities.effects import asking_entity
    from holon_actors.durable.entities.engine_part import Entities
    from holon_actors.durable.entities.entity import Entity, JobUpdate
    from holon_actors.durable.entities.histories import read_events
    from holon_actors.durable.entities.json_messages import JsonMessage
    from holon_actors.durable.entities.load_comparison import compare_with_load
    from holon_actors.durable.entities.owner.host import EntityHost, types_of
    from holon_actors.durable.entities.owner.inbox import message_of
    from holon_actors.durable.entities.owner.write_buffer import WriteBuffer
    from holon_actors.durable.entities.placement import HostInfo, Hosts
    from holon_actors.durable.entities.refs import (
        ASK_TIMEOUT_S,
        EntityRef,
        bound_ref,
        load_with_refs,
        refs_in,
    )
    from holon_actors.durable.entities.router import client_system
    from holon_actors.durable.entities.sends import start_send_of_task
    from holon_actors.durable.entities.state.codec import EntityType, allow_classes_of, plain_state
else:
    __getattr__, __dir__ = on_first_use(__name__)

__all__ = [
    "ASK_TIMEOUT_S",
    "Entities",
    "Entity",
    "EntityHost",
    "EntityRef",
    "EntityType",
    "HostInfo",
    "Hosts",
    "JobUpdate",
    "JsonMessage",
    "WriteBuffer",
    "allow_classes_of",
    "asking_entity",
    "bound_ref",
    "client_system",
    "compare_with_load",
    "load_with_refs",
    "message_of",
    "plain_state",
    "read_events",
    "refs_in",
    "start_send_of_task",
    "types_of",
]
