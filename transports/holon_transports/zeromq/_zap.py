"""Decides which keys may connect: libzmq asks about every key (ZeroMQ RFC 27, ZAP).

libzmq attaches the reply to each frame of the connection. That is the peer's *credential*: its
system's name, a space, and its key. A system may have two keys, of which only one is revoked.
"""

import zmq
from zmq.utils import z85

from holon_transports.keys import KeyFolder
from holon_transports.zeromq._context import TransportContext

ZAP_DOMAIN = b"holon"
_ENDPOINT = "inproc://zeromq.zap.01"
_VERSION = b"1.0"
_QUESTION_FRAMES = 9  # `Gatekeeper._take` names the frames of a request.


def split_credential(credential: str) -> tuple[str, bytes]:
    """Return the system name and the public key."""
    user, _, key = credential.rpartition(" ")
    return user, key.encode()


class Gatekeeper:
    """Handles the authentication requests of one ZeroMQ context from a directory of keys."""

    def __init__(self, transport_context: TransportContext, directory: KeyFolder) -> None:
        self._transport_context = transport_context
        self._directory = directory
        # A ROUTER and not a REP: several connections ask at once, and some end before the reply.
        self._socket = transport_context.context.socket(zmq.ROUTER)
        self._socket.bind(_ENDPOINT)
        self._driver = transport_context.driver(self._socket, self._take)

    def close(self) -> None:
        self._driver.close(0)

    def _take(self) -> int:
        try:
            question = self._socket.recv_multipart(zmq.NOBLOCK)
        except zmq.Again:
            return 0
        if len(question) == _QUESTION_FRAMES:
            caller, empty, _version, number, _domain, address, _identity, kind, key = question
            credential = self._credential(kind, key, address.decode("ascii", "replace"))
            status, text = (b"200", b"OK") if credential else (b"400", b"key not authorised")
            reply = [caller, empty, _VERSION, number, status, text, credential.encode(), b""]
            self._socket.send_multipart(reply, zmq.NOBLOCK)
            self._driver.sent()
        return sum(map(len, question))

    def _credential(self, kind: bytes, key: bytes, address: str) -> str:
        """Return the credential for a key, or "" if the key is not authorised."""
        if kind != b"CURVE":
            return ""
        self._directory.refresh()
        public = z85.encode(key)
        user = self._directory.name_of(public)
        if user is None:
            self._transport_context.limited_log.warn(
                "denied",
                f"rejected a connection from {address}: no file in {self._directory.path} has its "
                f"key {public.decode()}",
            )
            return ""
        return f"{user} {public.decode()}"
