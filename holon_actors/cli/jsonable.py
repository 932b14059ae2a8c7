"""JSON text of results, as all commands print it."""

from holon_actors.typed_values.to_json import dump_json, plain

__all__ = ["dump_json", "plain"]
