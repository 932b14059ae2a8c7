"""Reads the body of a request as what its content type and its flow say that it is."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack
from functools import lru_cache
from typing import Any

from holon_actors.integrations.http.binding import NO_BODY, Binding
from holon_actors.integrations.http.content import JSON, Format, format_of
from holon_actors.integrations.http.forms import (
    FormFields,
    MultipartForm,
    filename_in,
    looks_like_form,
    read_query,
)
from holon_actors.integrations.http.messages import Request
from holon_actors.typed_values.files import BINARY, UploadFile

__all__ = ["is_multipart", "read_files", "value_of", "with_digests"]


@lru_cache(maxsize=64)
def is_multipart(content_type: str) -> bool:
    """Return whether a body is a form that may have files."""
    return content_type.lower().startswith("multipart/form-data")


@lru_cache(maxsize=64)
def _is_urlencoded(content_type: str) -> bool:
    return content_type.lower().startswith("application/x-www-form-urlencoded")


def value_of(body: bytes, content_type: str, reading: Format, binding: Binding) -> Any:
    """Return the value of a body without files. Raises `ContentError`."""
    if not body:
        return NO_BODY
    if _is_urlencoded(content_type) and looks_like_form(body):
        return read_query(body.decode("utf-8", "surrogateescape"), binding.form_schemas)
    return reading.read(body, binding.exact)


async def read_files(request: Request, binding: Binding, files: ExitStack) -> Any:
    """Return the fields of a form with files, or of a body that is a file itself. `files` closes
    them. Raises `ContentError`, and the errors of `Request.read`.
    """
    content_type = request.headers.get("content-type", "")
    if is_multipart(content_type):
        form = MultipartForm(content_type, binding.uploads, files)
        await request.pass_body(form.take)
        return form.fields(binding.form_schemas)
    name = binding.uploads[0]
    has_fields = bool(content_type) and format_of(content_type) is JSON
    if has_fields and name in binding.defaults and len(binding.in_body) > 1:
        return value_of(await request.read(), content_type, JSON, binding)
    filename = filename_in(request.headers.get("content-disposition", ""))
    upload = UploadFile(filename=filename or "", content_type=content_type or BINARY)
    files.callback(upload.close)
    await request.pass_body(upload._append)
    upload.file.seek(0)
    if not upload.size and not filename and (name in binding.defaults or not content_type):
        return NO_BODY
    kinds = binding.schemas[name].get("anyOf") or [binding.schemas[name]]
    is_list = any(kind.get("type") == "array" for kind in kinds)
    return FormFields({name: [upload] if is_list else upload})


async def with_digests(value: Any) -> Any:
    """Return an input with the name and a digest in place of each upload, for its fingerprint."""
    if isinstance(value, UploadFile):
        return [value.filename, await asyncio.to_thread(value._digest)]
    if isinstance(value, dict):
        return {name: await with_digests(each) for name, each in value.items()}
    if isinstance(value, list) and any(isinstance(each, UploadFile) for each in value):
        return [await with_digests(each) for each in value]
    return value
