"""Sends a `FileResponse`: in pieces, with its name, and by ranges."""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import AsyncIterator
from email.utils import formatdate
from typing import IO, Any
from urllib.parse import quote

from holon_actors.integrations.http.messages import Request, Response
from holon_actors.integrations.http.problems import problem
from holon_actors.typed_values.files import FileResponse

__all__ = ["download", "from_stored", "to_stored"]

_CHUNK = 1 << 18
_RANGE = re.compile(r"bytes=(\d{0,19})-(\d{0,19})", re.ASCII)
_STORED = "holon.file/1"  # the only key of a file under an idempotency key


def to_stored(file: FileResponse) -> dict[str, Any]:
    """Return a file as values that a store of responses takes. Raises `OSError`."""
    return {_STORED: [file.read(), file.content_type, file.filename]}


def from_stored(value: Any) -> Any:
    """Return the file that `to_stored` was given, and any other value as it is."""
    match value:
        case {"holon.file/1": [bytes(content), str(content_type), str() | None as filename]}:
            return FileResponse(content, content_type, filename)
    return value


def download(file: FileResponse, request: Request, status: int) -> Response:
    """Return the response with a file. Raises `OSError` if its path cannot be read."""
    headers = {"Content-Type": file.content_type, "X-Content-Type-Options": "nosniff"}
    headers["Content-Disposition"] = (
        "inline" if file.filename is None else _disposition(file.filename)
    )
    if file.path is None:
        return Response(status=status, headers=headers, body=file.read())
    opened = file._open()
    facts = os.fstat(opened.fileno())
    size, tag = facts.st_size, f'"{facts.st_mtime_ns:x}-{facts.st_size:x}"'
    modified = formatdate(facts.st_mtime, usegmt=True)
    headers |= {"Accept-Ranges": "bytes", "ETag": tag, "Last-Modified": modified}
    start, stop = 0, size
    is_same = request.headers.get("if-range", tag) in (tag, modified)
    wanted = _range_of(request.headers.get("range", ""), size)
    if wanted is not None and is_same and request.method == "GET" and status == 200:
        (start, stop), status = wanted, 206
        if start >= stop:
            opened.close()
            text = f"the range is outside of the file, which has {size} bytes"
            return problem(416, text, headers={"Content-Range": f"bytes */{size}"})
        headers["Content-Range"] = f"bytes {start}-{stop - 1}/{size}"
    headers["Content-Length"] = str(stop - start)
    if request.method == "HEAD":
        stop = start
    return Response(status=status, headers=headers, body=_Pieces(opened, start, stop))


def _range_of(header: str, size: int) -> tuple[int, int] | None:
    """Return the bounds of one range of bytes. Several ranges get the whole file."""
    found = _RANGE.fullmatch(header.strip())
    if found is None or not (found[1] or found[2]):
        return None
    if not found[1]:
        return max(0, size - int(found[2])), size
    return int(found[1]), min(size, int(found[2]) + 1) if found[2] else size


def _disposition(filename: str) -> str:
    """Return the header with a name: in ASCII for all clients, and exactly as in RFC 6266."""
    simple = re.sub(r'[^ -~]|["\\%;]', "_", filename)
    exact = "" if simple == filename else f"; filename*=UTF-8''{quote(filename, safe='')}"
    return f'attachment; filename="{simple}"{exact}' if filename else "attachment"


class _Pieces:
    """A part of an open file."""

    def __init__(self, file: IO[bytes], start: int, stop: int) -> None:
        self._file = file
        self._at = start
        self._stop = stop

    async def __aiter__(self) -> AsyncIterator[bytes]:
        while self._at < self._stop:
            size = min(self._stop - self._at, _CHUNK)
            piece = await asyncio.to_thread(os.pread, self._file.fileno(), size, self._at)
            if not piece:  # the connection has to break, as the length has been promised
                raise OSError(f"{self._file.name} became shorter while it was sent")
            self._at += len(piece)
            yield piece

    async def aclose(self) -> None:
        """Close the file."""
        self._file.close()
