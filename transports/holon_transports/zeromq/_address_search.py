"""Finds the address of a host name at which a peer listens.

A *round* looks the name up, and tries its addresses in turn. Rounds are repeated after growing
pauses until there is a connection, and start again when that ends.
"""

import asyncio
from collections.abc import Callable

from holon_transports.zeromq._context import TransportContext

# The time that an address has to respond in the first round, if there are others to try. It doubles
# with each round, so that a distant host is reached too.
_FIRST_ATTEMPT_S = 0.5


class AddressSearch:
    """The search of one dialled channel.

    `connect` points the channel's socket at an address, or at none. `catch_up` has the channel
    report what has happened to its socket, by calling `connected`, `failed` and `start`.
    """

    def __init__(
        self,
        transport_context: TransportContext,
        host: str,
        connect: Callable[[str | None], None],
        catch_up: Callable[[], None],
    ) -> None:
        self._transport_context = transport_context
        self._settings = transport_context.settings
        self._name = transport_context.resolver.name(host)
        self._connect = connect
        self._catch_up = catch_up
        self._address: str | None = None  # the address that is being tried, or is connected
        self._untried: list[str] = []  # the rest of this round
        self._is_trying = False  # The search waits for the outcome at `_address`.
        self._was_connected = False  # The last round has ended with a connection.
        self._timer: asyncio.TimerHandle | None = None
        self._attempt_s = _FIRST_ATTEMPT_S
        self._pause_s = self._settings.reconnect_first_s

    @property
    def failure(self) -> str | None:
        """The reason why there is no address to try, or None if there is one."""
        name = self._name
        if name.addresses:
            return None
        return name.failure or f"the name server has not answered for the host name {name.text}"

    def start(self) -> None:
        """Start a round."""
        self.stop()
        self._transport_context.resolver.look_up(self._name, self._on_answer)

    def stop(self) -> None:
        """Do nothing more until the next `start`."""
        self._is_trying = False
        self._cancel_timer()
        if self._on_answer in self._name.waiters:
            self._name.waiters.remove(self._on_answer)

    def connected(self) -> None:
        """Note that the present address has accepted a connection."""
        self.stop()
        self._was_connected = True
        self._pause_s = self._settings.reconnect_first_s
        if self._address is not None:
            self._name.note_attempt(self._address, is_silent=False)

    def failed(self) -> None:
        """Note that a connection to the present address has failed."""
        if self._is_trying:
            self._is_trying = False
            self._schedule(0, self._try_next)

    def _on_answer(self) -> None:
        self._untried = self._name.dialling_order()
        if self._address in self._untried and self._was_connected:
            # A connection has just ended. Its session can continue only at the same address.
            self._untried.remove(self._address)
            self._untried.insert(0, self._address)
        self._was_connected = False
        self._schedule(0, self._try_next)

    def _try_next(self) -> None:
        if not self._untried:
            self._finish_round()
            return
        self._address = self._untried.pop(0)
        self._is_trying = True
        if len(self._name.addresses) > 1:
            self._schedule(self._attempt_s, self._on_silence)
        self._connect(self._address)

    def _on_silence(self) -> None:
        assert self._address is not None
        self._name.note_attempt(self._address, is_silent=True)
        self._try_next()

    def _finish_round(self) -> None:
        self._is_trying = False
        self._schedule(self._pause_s, self.start)
        self._pause_s = min(2 * self._pause_s, self._settings.reconnect_max_s)
        self._attempt_s = min(2 * self._attempt_s, self._settings.connect_s)
        if not self._name.addresses:
            # The last address of a deleted name may be given to another host.
            self._address = None
            self._connect(None)

    def _schedule(self, delay_s: float, step: Callable[[], None]) -> None:
        self._cancel_timer()
        self._timer = self._transport_context.loop.call_later(
            delay_s, self._run, step, context=self._transport_context.run_in
        )

    def _run(self, step: Callable[[], None]) -> None:
        """Take a step, unless an event that was still unread has made it unnecessary."""
        timer = self._timer
        self._catch_up()
        if self._timer is timer:
            step()

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
