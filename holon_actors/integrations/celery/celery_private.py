"""The names of Celery that its reference does not document, and a check that they still exist.

A result backend has to implement or call the methods in `_NAMES`, as all of Celery's own do. A
channel of kombu likewise implements those in `_CHANNEL_NAMES`.
"""

from typing import Any

from celery.backends.base import KeyValueStoreBackend
from kombu.transport.virtual import Channel

from holon_actors.util.private_names import missing_private_name

_NAMES = (
    "_store_result",
    "_get_result_meta",
    "_get_task_meta_for",
    "_forget",
    "_save_group",
    "_restore_group",
    "_delete_group",
)
_CHANNEL_NAMES = ("_put", "_purge")


def check_names() -> None:
    """Raise `ImportError` if the installed Celery lacks a name."""
    for name in _NAMES:
        if not hasattr(KeyValueStoreBackend, name):
            raise missing_private_name("celery", f"Backend.{name}", "use_holon")
    for name in _CHANNEL_NAMES:
        if not hasattr(Channel, name):
            raise missing_private_name("kombu", f"Channel.{name}", "use_holon")


def drop_cached_parts(app: Any) -> None:
    """Make an application create its connections, backend and control again, if it has any yet."""
    attributes = vars(app)
    for name in ("_pool", "_backend_cache", "_local"):
        if not hasattr(app, name):
            raise missing_private_name("celery", f"Celery.{name}", "use_holon")
    attributes.pop("amqp", None)
    attributes.pop("control", None)
    app._pool = None
    app._backend_cache = None
    app._local.backend = None
