"""Writes a service as a `.proto` file, for clients in other languages.

The input is a `FileDescriptorProto`, protobuf's own description of such a file, which `descriptors`
builds from the flows.
"""

import json
from collections.abc import Container, Iterator
from typing import Any

from google.protobuf import descriptor_pb2

Field = descriptor_pb2.FieldDescriptorProto
_SCALARS = {
    Field.TYPE_INT64: "int64",
    Field.TYPE_DOUBLE: "double",
    Field.TYPE_STRING: "string",
    Field.TYPE_BOOL: "bool",
    Field.TYPE_BYTES: "bytes",
}


def proto_text(file: Any) -> str:
    """Return the text of a described file."""
    lines = [
        'syntax = "proto3";',
        "",
        f"package {file.package};",
        "",
        *(f'import "{name}";' for name in file.dependency),
    ]
    for service in file.service:
        lines += ["", f"service {service.name} {{"]
        names = {method.name for method in service.method}
        lines += [f"  {_method(method, file.package, names)}" for method in service.method]
        lines += ["}"]
    for message in file.message_type:
        lines += ["", *_message(message, file.package, "")]
    return "\n".join(lines) + "\n"


def _method(method: Any, package: str, methods: Container[str]) -> str:
    """Return the `rpc` line of a method.

    A message that is named like one of the service's `methods` is written with its full name.
    """

    def type_name(full_name: str) -> str:
        short = full_name.removeprefix(f".{package}.")
        return full_name if short in methods else short

    request = type_name(method.input_type)
    reply = type_name(method.output_type)
    stream = "stream " if method.server_streaming else ""
    return f"rpc {method.name}({request}) returns ({stream}{reply});"


def _message(message: Any, package: str, indent: str) -> Iterator[str]:
    yield f"{indent}message {message.name} {{"
    for nested in message.nested_type:
        if not nested.options.map_entry:
            yield from _message(nested, package, indent + "  ")
    for field in message.field:
        label = "optional " if field.proto3_optional else ""
        renamed = f" [json_name = {json.dumps(field.json_name)}]" if field.json_name else ""
        kind, _ = field_type(message, field)
        yield f"{indent}  {label}{kind} {field.name} = {field.number}{renamed};"
    for reserved in message.reserved_range:
        yield f"{indent}  reserved {reserved.start};"
    for name in message.reserved_name:
        yield f'{indent}  reserved "{name}";'
    yield f"{indent}}}"


def field_type(message: Any, field: Any, anonymous: str = "") -> tuple[str, str]:
    """Return a field's type as it is written, and the full name of the message in that type.

    The name is "" for a scalar or a `Value`. If `anonymous` is given, it is written in place of the
    message's name.
    """
    entries = {nested.name: nested for nested in message.nested_type if nested.options.map_entry}
    _, _, short_name = field.type_name.rpartition(".")
    entry = entries.get(short_name)
    inner = field if entry is None else entry.field[1]
    message_name = "" if inner.type_name.startswith(".google.protobuf.") else inner.type_name
    kind = anonymous if message_name and anonymous else _type(inner)
    if entry is not None:
        return f"map<string, {kind}>", message_name
    if field.label == Field.LABEL_REPEATED:
        return f"repeated {kind}", message_name
    return kind, message_name


def _type(field: Any) -> str:
    """Return the name of a field's type as the file has it.

    The short name of a message is enough, because all types that a request or reply uses are nested
    directly in it.
    """
    name = str(field.type_name)
    if name.startswith(".google.protobuf."):
        return name[1:]
    if field.type in _SCALARS:
        return _SCALARS[field.type]
    _, _, short = name.rpartition(".")
    # A name in lower case may be a word of the language, such as `message` or `string`.
    return name if short.islower() else short
