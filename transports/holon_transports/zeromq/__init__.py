"""Carries frames over ZeroMQ: `tcp://HOST:PORT` and `ipc://PATH`.

Where to make a change:

- Reconnections: `_dialled.py`.
- Host names: `_resolver.py` looks them up, and `_address_search.py` tries the addresses.
"""

from holon_transports.zeromq.settings import ZmqSettings
from holon_transports.zeromq.transport import ZmqTransport

__all__ = ["ZmqSettings", "ZmqTransport"]
