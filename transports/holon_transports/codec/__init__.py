"""Encodes values as msgpack and decodes them. Only allowed classes are decoded, and a message can
cause an import only of the libraries in `adapters`.

A value arrives with the type that was sent, or decoding fails. `Encoder` and `Decoder` are the two
ends of a session; `dumps` and `loads` do the same for a single value that is stored.

Where to find what:

- The packed form: `_marks`. To it: `encoder` and `_lowering`. From it: `decoder` and `_lifting`.
- Which classes are allowed: `registry`. Those of Python and of libraries: `adapters`.
- The user's classes as messages: `_shapes` and `_definitions`. As a flow's values: `_states`.
- Values in a store, which outlive the code that wrote them: `stored` and `_records`.
"""

from holon_transports.codec._scripts import in_same_file, script_name
from holon_transports.codec.decoder import Decoder
from holon_transports.codec.encoder import Encoder
from holon_transports.codec.limits import Limits
from holon_transports.codec.registry import register_message, wire_name
from holon_transports.codec.run import MessageRun, RunKind
from holon_transports.codec.values import dumps, has_classes, loads

__all__ = [
    "Decoder",
    "Encoder",
    "Limits",
    "MessageRun",
    "RunKind",
    "dumps",
    "has_classes",
    "in_same_file",
    "loads",
    "register_message",
    "script_name",
    "wire_name",
]
