"""CURVE keys, which decide who may connect to a node.

Each node has a secret key, and a directory with the public keys of its peers, each in a file named
after the peer's system. The directory serves both directions: a node that is dialled must have the
key that the directory has for its name, and only nodes with a key in the directory may connect.
Changes of the directory take effect while the node runs; a peer whose key is removed is
disconnected.
"""

from __future__ import annotations

import os
from dataclasses import dataclass

from holon_actors.util.wire_names import wire_named
from holon_transports.keys import KeyFolder, KeyPair, read_key_pair

__all__ = ["Curve"]


@wire_named("holon_transports.security.Curve")
@dataclass(frozen=True)
class Curve:
    """The keys with which a node authenticates its peers and encrypts its traffic.

    `key` is this node's own `NAME.key_secret` file, `authorized` the directory with the `<system
    name>.key` files of the peers. The constructor reads both, and raises `KeyFileError`, a
    `ConfigError`.

    Connections with keys use CURVE (ZeroMQ RFC 26, on libsodium), which provides:

    - **Mutual authentication.** Both sides prove that they hold their secret key. The dialing side
      expects the key of one specific system, and the handshake fails with any other key.
    - **Confidentiality and integrity.** Frames are encrypted, and cannot be modified, replayed or
      reordered without detection.
    - **Forward secrecy.** Each connection has its own short-term keys, so recorded traffic stays
      unreadable if a secret key leaks later.
    - **Verified names.** A connection belongs to the system after which the peer's key file is
      named. A peer cannot claim another name.

    Example:
        from holon_actors import ActorSystem, Curve
        from holon_transports.keys import write_key_pair

        write_key_pair("keys", "orders")  # or: holon keygen keys --name orders
        security = Curve(key="keys/orders.key_secret", authorized="keys")
        async with ActorSystem("orders", bind="tcp://127.0.0.1:0", security=security) as system:
            print(system.endpoint)
    """

    key: str | os.PathLike[str]
    authorized: str | os.PathLike[str]

    def __post_init__(self) -> None:
        self.key_pair()
        self.folder()

    def key_pair(self) -> KeyPair:
        """Read this node's keys again. Raises `KeyFileError`."""
        return read_key_pair(self.key)

    def folder(self) -> KeyFolder:
        """Read the peers' keys again. Raises `KeyFileError`."""
        return KeyFolder(self.authorized)
