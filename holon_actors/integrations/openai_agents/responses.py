"""Converts a model's responses to the JSON values that a job stores, and back.

The next request returns parts of a response to the server, so a stored response must keep exactly
the fields that the server has sent. It is also read without validation, as OpenAI's client does:
servers leave out fields that the client's types require.

A *job* is one run of a durable function, and stores each response so that it can continue after a
restart. A stored response is a dict with a version. Jobs that were written by the recipe in the
manual of Holon 0.4 have other forms: `bytes` with the JSON of a whole response, or a string with
the JSON of a stream's last event.
"""

import json
from collections.abc import Iterable
from typing import Any

import agents
import openai
from agents.items import TResponseOutputItem, TResponseStreamEvent
from pydantic import TypeAdapter

from holon_actors.errors import ConfigError

_VERSION = 1
_USAGE = TypeAdapter(agents.Usage)
_PLAIN_FIELDS = ("response_id", "request_id", "raw_usage", "checkpoint_reason", "end_turn")
# The fields of a delta event that say what it continues.
_DELTA_TARGET = ("type", "item_id", "output_index", "content_index", "summary_index")
# OpenAI sends audio in base64, whose pieces cannot be joined.
_AUDIO_DELTA = "response.audio.delta"


class _Unvalidated(openai.BaseModel):
    """Its `construct` builds the client's objects from JSON values, as for a live response."""

    items: list[TResponseOutputItem]
    events: list[TResponseStreamEvent]


def dump_response(response: agents.ModelResponse) -> dict[str, Any]:
    """Return the stored form of a response. Raises `ConfigError` if a part would be lost."""
    if len(response.to_input_items()) != len(response.output):
        raise ConfigError(
            "a job cannot store a response with a configuration update, unless it is streamed:"
            " use Runner.run_streamed"
        )
    stored = {name: getattr(response, name) for name in _PLAIN_FIELDS}
    stored["version"] = _VERSION
    stored["output"] = [_as_sent(item) for item in response.output]
    stored["usage"] = dump_usage(response.usage)
    return stored


def load_response(stored: Any) -> agents.ModelResponse:
    """Return the response of a stored form."""
    if isinstance(stored, bytes):
        stored = json.loads(stored)
    response = agents.ModelResponse(
        output=[],
        usage=load_usage(stored["usage"]),
        **{name: stored.get(name) for name in _PLAIN_FIELDS},
    )
    # The constructor would validate the items.
    response.output = _Unvalidated.construct(items=stored["output"]).items
    return response


def dump_stream(events: Iterable[TResponseStreamEvent]) -> dict[str, Any]:
    """Return the stored form of a streamed response. Adjacent deltas of one text are joined."""
    stored_events: list[dict[str, Any]] = []
    continues_turn = False
    for event in events:
        fields = _as_sent(event)
        if stored_events and _continues(stored_events[-1], fields):
            stored_events[-1]["delta"] += fields["delta"]
        else:
            stored_events.append(fields)
        if event.type == "response.completed":
            # The event may carry the model's decision to continue its turn, which no attribute
            # shows. So apply that decision to the event: if nothing changes, it had it already.
            with_decision = agents.Model.with_turn_decision(event, end_turn=False)
            continues_turn = vars(with_decision) == vars(event)
    return {"version": _VERSION, "events": stored_events, "continues_turn": continues_turn}


def load_stream(stored: Any) -> list[TResponseStreamEvent]:
    """Return the events of a stored form."""
    if isinstance(stored, str):
        return _Unvalidated.construct(events=[json.loads(stored)]).events

    events = _Unvalidated.construct(events=stored["events"]).events
    if stored["continues_turn"]:
        for index, event in enumerate(events):
            if event.type == "response.completed":
                events[index] = agents.Model.with_turn_decision(event, end_turn=False)
    return events


def dump_usage(usage: agents.Usage) -> Any:
    """Return the stored form of token counts."""
    return _USAGE.dump_python(usage, mode="json", warnings=False)


def load_usage(stored: Any) -> agents.Usage:
    """Return the token counts of a stored form."""
    return _USAGE.validate_python(stored)


def _as_sent(value: Any) -> dict[str, Any]:
    """Return an object of OpenAI's client as JSON values, with only the fields that were set."""
    fields: dict[str, Any] = value.model_dump(
        mode="json", by_alias=True, exclude_unset=True, warnings=False
    )
    return fields


def _continues(previous: dict[str, Any], event: dict[str, Any]) -> bool:
    """Return whether an event has nothing but more text for the previous one."""
    if not isinstance(event.get("delta"), str) or event["type"] == _AUDIO_DELTA:
        return False
    if event.get("logprobs"):
        return False
    return all(previous.get(name) == event.get(name) for name in _DELTA_TARGET)
