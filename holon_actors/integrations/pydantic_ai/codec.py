"""Converts the results of an agent's steps to the JSON values that a job stores, and back.

A *job* is one run of a durable function. Its *steps*, here the model requests and tool calls, are
the calls whose results it stores.

pydantic-ai has a codec for this, but it changes two things that the model would notice. It turns
infinity and NaN into None, and it writes a tool's result without aliases and with bytes as UTF-8.
"""

from contextlib import suppress
from functools import lru_cache
from math import isfinite
from typing import Any

from pydantic import ConfigDict, TypeAdapter
from pydantic_ai import durable_exec

_TOOL_RESULT_KINDS = ("tool_return", "tool_content_result", "tool_return_with_raw_content")


class Codec:
    """A `DurabilityCodec` with which the model gets the same tool results as without a job."""

    def dump(self, tp: Any, value: Any) -> Any:
        """Return a value of the type `tp` as JSON values."""
        is_tool_result = getattr(value, "kind", None) in _TOOL_RESULT_KINDS
        adapter = _list_adapter(tp, is_tool_result=is_tool_result)
        by_alias = True if is_tool_result else None
        as_json = adapter.dump_python([value], mode="json", by_alias=by_alias)

        # Dump the value as Python objects too, to recover its infinities and NaNs. That fails for a
        # set of models, which has only a JSON form.
        with suppress(TypeError):
            as_python = adapter.dump_python([value], by_alias=by_alias, warnings=False)
            as_json = _with_special_floats(as_json, as_python)
        return as_json[0]

    def load(self, tp: Any, payload: Any) -> Any:
        """Return the value of the type `tp` that `dump` has written."""
        return durable_exec.JSON_CODEC.load(tp, payload)


@lru_cache(maxsize=256)
def _list_adapter(item_type: Any, *, is_tool_result: bool) -> TypeAdapter[Any]:
    """Return an adapter for `list[item_type]`.

    The value is wrapped in a list because pydantic accepts no config for the adapter of a
    dataclass.
    """
    config = ConfigDict(ser_json_inf_nan="constants")
    if is_tool_result:
        config["ser_json_bytes"] = "base64"
    return TypeAdapter(list[item_type], config=config)


def _with_special_floats(as_json: Any, as_python: Any) -> Any:
    """Put back the infinities and NaNs that a pydantic model's own config has written as None."""
    match as_json, as_python:
        case dict(), dict() if len(as_json) == len(as_python):
            values = map(_with_special_floats, as_json.values(), as_python.values())
            return dict(zip(as_json, values, strict=True))
        case list(), list() | tuple() if len(as_json) == len(as_python):
            return list(map(_with_special_floats, as_json, as_python))
        case None, float() if not isfinite(as_python):
            return as_python
    return as_json
