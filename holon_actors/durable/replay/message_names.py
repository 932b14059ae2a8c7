"""Lets a job recognize its asks and sends after the class of their message was renamed.

The input of such a step is the entity, the Python name of the message's class, and the message. Its
*digest*, the hash by which a replay finds the step's record, therefore changes with that name. The
digest cannot use the *wire name* instead, under which the class is stored, because earlier releases
have to compute the same one.

So a job keeps using the Python name that it has first recorded for a wire name. Each record has
both names. One of an earlier release has neither, but a default wire name ends with the Python
name, and the digest shows whether the record was made with that one.
"""

from typing import NamedTuple

from holon_transports.codec.registry import wire_name
from holon_transports.errors import CodecError

from holon_actors.durable.replay.calls import Step
from holon_actors.durable.replay.matching import Replay
from holon_actors.flows.inputs import CallArguments
from holon_actors.persistence.codec import input_digest


class MessageClass(NamedTuple):
    """The names of a message's class in a record. `python_name` is the one in the digest."""

    wire_name: str
    python_name: str


class MessageNames:
    """The Python names that one job uses for its message classes."""

    def __init__(self, replay: Replay) -> None:
        self._replay = replay
        self._by_wire_name: dict[str, str] = {}
        for record in replay.records.values():
            if record.message_class is not None:
                recorded = MessageClass(*record.message_class)
                self._by_wire_name.setdefault(recorded.wire_name, recorded.python_name)

    def class_of(self, step: Step, arguments: CallArguments) -> MessageClass | None:
        """Return the names for the message of a step, or None if its class has no wire name."""
        cls = type(arguments.args[-1])
        name = wire_name(cls)
        if name is None:
            return None
        if name not in self._by_wire_name:
            wire_names = [name, *vars(cls).get("__wire_aliases__", ())]
            self._by_wire_name[name] = self._python_name(step, arguments, wire_names)
        return MessageClass(name, self._by_wire_name[name])

    def _python_name(self, step: Step, arguments: CallArguments, wire_names: list[str]) -> str:
        """Return the name that the records have for a class, or else its present one."""
        for name in wire_names:
            if name in self._by_wire_name:
                return self._by_wire_name[name]
        present_name = type(arguments.args[-1]).__name__
        former_names = [name.rpartition(".")[2] for name in wire_names]
        if self._replay.is_complete or former_names == [present_name]:
            return present_name
        for name in (present_name, *former_names):
            if self._has_record_without_names(step, with_class_name(arguments, name)):
                return name
        return present_name

    def _has_record_without_names(self, step: Step, arguments: CallArguments) -> bool:
        try:
            digest = input_digest(step.flow, arguments)
        except CodecError:
            # The job pauses with this error when it requests the step.
            return False
        record = self._replay.unrequested_step(step.name, digest)
        return record is not None and record.message_class is None


def with_class_name(arguments: CallArguments, name: str) -> CallArguments:
    """Return the input of an ask or a send with another name for the class of its message."""
    entity, _, message = arguments.args
    return CallArguments((entity, name, message), {})
