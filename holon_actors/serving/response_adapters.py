"""Lets a `Response` be sent between nodes. The codec imports this module at its first use."""

from typing import Any

from holon_transports.codec.adapters import adapter

from holon_actors.typed_values.responses import Response, settings_of, with_settings
from holon_actors.util.wire_names import stable_name


def _parts(response: Response[Any]) -> list[Any]:
    return [response.value, settings_of(response)]


ADAPTERS = (adapter(Response, stable_name(Response), _parts, with_settings),)
