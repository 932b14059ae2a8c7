"""Writes a service as a `.proto` file, for clients in other languages."""

from __future__ import annotations

from collections.abc import Container, Iterator
from typing import Any

from google.protobuf import descriptor_pb2

__all__ = ["proto_text"]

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
    """A message has its full name where a method has the same one."""
    request, reply = (
        name if (short := name.removeprefix(f".{package}.")) in methods else short
        for name in (method.input_type, method.output_type)
    )
    stream = "stream " if method.server_streaming else ""
    return f"rpc {method.name}({request}) returns ({stream}{reply});"


def _message(message: Any, package: str, indent: str) -> Iterator[str]:
    entries = {nested.name: nested for nested in message.nested_type if nested.options.map_entry}
    yield f"{indent}message {message.name} {{"
    for nested in message.nested_type:
        if nested.name not in entries:
            yield from _message(nested, package, indent + "  ")
    for field in message.field:
        label = "optional " if field.proto3_optional else ""
        kind = _type(field)
        entry = entries.get(field.type_name.rpartition(".")[2])
        if entry is not None:
            kind = f"map<string, {_type(entry.field[1])}>"
        elif field.label == Field.LABEL_REPEATED:
            label = "repeated "
        yield f"{indent}  {label}{kind} {field.name} = {field.number};"
    yield f"{indent}}}"


def _type(field: Any) -> str:
    """Return the name of a type. All messages of a request or reply are within it, side by side."""
    name = str(field.type_name)
    if name.startswith(".google.protobuf."):
        return name[1:]
    short = name.rpartition(".")[2]
    # A name in lower case may be a word of the language, such as `message` or `string`.
    return _SCALARS.get(field.type) or (name if short.islower() else short)
