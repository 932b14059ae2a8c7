"""Carries frames between nodes, and encodes values as frames. Independent of actors.

PYTEST_DONT_REWRITE: a program may import this package before it starts pytest.
"""

from holon_transports.errors import (
    CodecError,
    EndpointInUse,
    EndpointRefused,
    InvalidEndpoint,
    KeyFileError,
    TransportClosed,
    TransportError,
)
from holon_transports.inproc import InprocHub, InprocTransport
from holon_transports.security import Curve
from holon_transports.transport import Buffer, Channel, Frames, Receiver, Transport

__all__ = [
    "Buffer",
    "Channel",
    "CodecError",
    "Curve",
    "EndpointInUse",
    "EndpointRefused",
    "Frames",
    "InprocHub",
    "InprocTransport",
    "InvalidEndpoint",
    "KeyFileError",
    "Receiver",
    "Transport",
    "TransportClosed",
    "TransportError",
]
