"""Encodes a list whose elements become known one at a time.

An element's bytes record it as it was at that moment, so its owner may change it afterwards. The
elements share one definition of each class, and `join` gives the same bytes as an `Encoder` gives
for the whole list.
"""

from typing import Any

import msgpack

from holon_actors.util.huge_pages import copy_buffer
from holon_transports.codec._packing.marks import CLASSLESS
from holon_transports.codec.classes.shapes import Role
from holon_transports.codec.encoder import Encoder
from holon_transports.codec.limits import Limits

_LIST_OF_ONE = CLASSLESS + b"\x91"  # what precedes the element of a list that has only one


class ListEncoder:
    """Encodes the elements of one list.

    Attributes:
        buffers: Copies of the large buffers of all elements so far.
        size: The bytes of all elements so far, with their buffers.
    """

    def __init__(self, limits: Limits, role: Role) -> None:
        self._encoder = Encoder(limits)
        self._encoder.role = role
        self._definitions = b""
        self.buffers = self._encoder.buffers
        self.size = 0

    def encode(self, value: Any) -> bytes:
        """Return the bytes of an element. Raises `CodecError`, and then nothing has changed."""
        first_buffer = len(self.buffers)
        data = self._encoder.pack((), [value])
        start = len(_LIST_OF_ONE)
        if not data.startswith(_LIST_OF_ONE):  # The definitions of new classes come first.
            definitions = self._encoder.definitions
            start += len(definitions) - len(self._definitions)
            self._definitions = definitions
        self.size += len(data)
        for index in range(first_buffer, len(self.buffers)):
            self.buffers[index] = copy_buffer(self.buffers[index])
            self.size += len(self.buffers[index])
        return data[start:]

    def join(self, elements: list[bytes]) -> bytes:
        """Return the bytes of a list of encoded elements. They refer to `buffers`."""
        header = msgpack.Packer(buf_size=16).pack_array_header(len(elements))
        return b"".join([self._definitions, CLASSLESS, header, *elements])
