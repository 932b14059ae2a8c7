"""Carries frames between nodes, and encodes values as frames. Independent of actors.

PYTEST_DONT_REWRITE: a program may import this package before it starts pytest.
"""

from typing import TYPE_CHECKING

from holon_actors.util.lazy_names import on_first_use

if TYPE_CHECKING:  # After a change of these imports, run `make names`.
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
else:
    __getattr__, __dir__ = on_first_use(__name__, with_submodules=True)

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
