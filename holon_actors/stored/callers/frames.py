"""Turns a follower into server-sent events, for `server_sent_events(snapshot=...)`.

No frame has an id, so a browser that reconnects starts with a new snapshot. Followers share the
frame of an item, unless they would encode it in another *form*.
"""

import asyncio
import json
from collections.abc import AsyncGenerator
from typing import Any, get_args, get_origin

from holon_transports.codec.registry import REPLY_HINT

from holon_actors.actors.errors import ActorStopped
from holon_actors.actors.kernel.handler_messages import is_handler_message
from holon_actors.actors.kernel.handlers import find_route, routes_of
from holon_actors.actors.kernel.message import Request
from holon_actors.actors.keyed.router import KeyRef
from holon_actors.errors import ConfigError, Rejected
from holon_actors.persistence.codec import values
from holon_actors.stored.history.browser_stream import frame_by_kind
from holon_actors.stored.live.follower import Follower, Items
from holon_actors.stored.live.items import Item
from holon_actors.typed_values.event_frames import ALIVE_S, COMMENT, frame_event
from holon_actors.typed_values.result_encoder import ResultEncoder
from holon_actors.util.hints import resolved_hints


def open_stream(
    ref: KeyRef, after: object, snapshot: object, member: str | None
) -> AsyncGenerator[bytes]:
    """See `StoredRef.server_sent_events`."""
    if snapshot is None:
        raise ConfigError("server_sent_events: member= needs snapshot=, such as Room.read()")
    if after is not None:
        raise ConfigError(
            "server_sent_events: give either after= or snapshot=; a stream with a snapshot has no"
            " ids, as it starts anew"
        )
    return _Stream(Follower(ref, ref._actor_class, snapshot, member)).read_all()


class _Stream:
    """One response."""

    def __init__(self, follower: Follower) -> None:
        self._follower = follower
        hint = _find_snapshot_hint(follower.cls, follower.message)
        values.allow_type(hint)
        self._encoder: ResultEncoder = values.make_once(ResultEncoder, hint)
        # A dict in place of an object would lack the aliases and the types of the declared class.
        self._reads_snapshot_by_name = follower.by_name and hint is Any
        self._timer: asyncio.TimerHandle | None = None

    async def read_all(self) -> AsyncGenerator[bytes]:
        """See `StoredRef.server_sent_events`."""
        try:
            yield COMMENT  # Some servers and proxies hold the headers back until the first part.
            take_or_wait = await self._follower.open()
            self._plan_comment()
            while True:
                items = take_or_wait()
                if isinstance(items, list):
                    yield self._frame_all(items) or COMMENT
                else:
                    await items
        except ActorStopped:
            return
        except Rejected as error:  # The response has had its status.
            self._follower.close()
            yield frame_event("error", json.dumps({"message": str(error)}).encode())
        finally:
            if self._timer is not None:
                self._timer.cancel()
            self._follower.close()

    def _plan_comment(self) -> None:
        """A time limit around each wait would cost more than an item does."""
        if self._timer is not None:
            self._follower.interrupt()
        self._timer = asyncio.get_running_loop().call_later(ALIVE_S, self._plan_comment)

    def _frame_all(self, items: Items) -> bytes:
        frames = []
        for item in items:
            try:
                frames.append(self._frame(item))
            except Exception as error:  # noqa: BLE001  # The user's classes may raise anything.
                self._follower.skip_unreadable(item, error)
                break
        return b"".join(frames)

    def _frame(self, item: Item) -> bytes:
        by_name = self._reads_snapshot_by_name if item.is_snapshot else self._follower.by_name
        form = (self._encoder, by_name) if item.is_snapshot else by_name
        frame = item.find_frame(form)
        if frame is None:
            value = item.load(None, by_name=by_name)
            if item.is_snapshot:
                frame = frame_event("snapshot", self._encoder.json(value))
            else:
                frame = frame_by_kind(value)
            item.keep_frame(form, frame)
        return frame


def _find_snapshot_hint(cls: Any, message: object) -> Any:
    """Return the type that is declared for the reply to a message. `cls` may be a name."""
    is_class = not isinstance(cls, str)
    route = find_route(routes_of(cls), message)[0] if is_class else None
    if route is not None and "return" in (hints := resolved_hints(route.function)):
        return hints["return"]
    message_class = type(message)
    if is_handler_message(message_class):
        class_variable = resolved_hints(message_class).get(REPLY_HINT)
        return Any if class_variable is None else get_args(class_variable)[0]
    for ancestor in message_class.__mro__:
        for base in vars(ancestor).get("__orig_bases__", ()):
            if get_origin(base) is Request:
                return get_args(base)[0]
    return resolved_hints(cls.receive).get("return", Any) if is_class else Any
