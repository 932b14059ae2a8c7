"""Creates the packers of msgpack in a way that all of its supported versions accept."""

from __future__ import annotations

from typing import Any

import msgpack


def _packer_of_default_size(*, buf_size: int, **options: Any) -> Any:
    return msgpack.Packer(**options)


# Before 1.1, a packer takes no `buf_size`. That option only saves memory, and changes no bytes.
new_packer: Any = msgpack.Packer if msgpack.version >= (1, 1) else _packer_of_default_size
