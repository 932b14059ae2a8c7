"""Looks up host names without blocking anything else.

libzmq would look a name up in its only thread, and all connections of the transport would wait for
the name server. Here each look-up has a thread of its own. It is a daemon, unlike the threads of
`loop.getaddrinfo`, because a look-up cannot be cancelled and must not delay the exit.

Some name servers and firewalls drop queries for IPv6 addresses, and the system then withholds the
IPv4 addresses for seconds. So a slow look-up also asks for those alone.
"""

import asyncio
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field
from functools import partial

# A look-up may take this long before the last answer is used. That answer may be out of date, but
# a link has as little as a second to open.
_FRESH_ANSWER_S = 0.6
_IPV4_ALONE_S = 0.2  # A look-up that takes this long also asks for the IPv4 addresses alone.
_NAMES_MAX = 16_384
# The errors by which a name server says that a name has no address. FreeBSD lacks the second.
_NO_ADDRESS = (socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME))

_Answer = list[str] | Exception


@dataclass(slots=True, eq=False)
class HostName:
    """What is known of one name. Invariant: there are `waiters` only during a look-up."""

    text: str
    addresses: list[str] = field(default_factory=list)  # the last answer, with IPv4 first
    # The addresses that have not responded to a connection, with the latest one last.
    silent: list[str] = field(default_factory=list)
    failure: str = ""  # why the last look-up has failed
    is_looking_up: bool = False
    is_overdue: bool = False  # The look-up takes so long that the last answer is used.
    waiters: list[Callable[[], None]] = field(default_factory=list)

    def dialling_order(self) -> list[str]:
        """Return the addresses to try. Silent ones come last, as trying them takes time."""
        others = [address for address in self.addresses if address not in self.silent]
        return others + self.silent

    def note_attempt(self, address: str, *, is_silent: bool) -> None:
        """Record whether an address has responded to a connection."""
        if address in self.silent:
            self.silent.remove(address)
        if is_silent and address in self.addresses:
            self.silent.append(address)

    def note_answer(self, answer: _Answer) -> None:
        """Record the outcome of a look-up. The addresses outlast a failure of the name server."""
        if isinstance(answer, list):
            self.addresses = answer
            self.failure = ""
        elif isinstance(answer, socket.gaierror) and answer.errno in _NO_ADDRESS:
            self.addresses = []
            self.failure = f"the host name {self.text} is unknown"
        else:
            self.failure = f"the host name {self.text} cannot be resolved: {answer}"
        self.silent = [address for address in self.silent if address in self.addresses]


class Resolver:
    """The host names of one transport. Each has at most one look-up in flight."""

    def __init__(self, loop: asyncio.AbstractEventLoop, context: Context) -> None:
        self._loop = loop
        self._context = context
        self._names: dict[str, HostName] = {}

    def name(self, text: str) -> HostName:
        """Return what is known of a name. The least recently used name is forgotten first."""
        name = self._names.pop(text, None) or HostName(text)
        self._names[text] = name
        if len(self._names) > _NAMES_MAX:
            del self._names[next(iter(self._names))]
        return name

    def look_up(self, name: HostName, on_answer: Callable[[], None]) -> None:
        """Call `on_answer` when `name` is up to date, or when its last answer has to do."""
        if name.is_overdue:
            on_answer()
            return
        name.waiters.append(on_answer)
        if name.is_looking_up:
            return
        name.is_looking_up = True
        call_later = partial(self._loop.call_later, context=self._context)
        timers = [
            call_later(_IPV4_ALONE_S, self._query, name, socket.AF_INET, partial(_use_ipv4, name)),
            call_later(_FRESH_ANSWER_S, _use_last_answer, name),
        ]
        self._query(name, socket.AF_UNSPEC, partial(_finish, name, timers))

    def _query(self, name: HostName, family: int, on_answer: Callable[[_Answer], None]) -> None:
        thread = threading.Thread(
            target=self._run, args=(name, family, on_answer), name="holon-resolver", daemon=True
        )
        try:
            thread.start()
        except RuntimeError as error:  # The process may start no more threads.
            on_answer(error)

    def _run(self, name: HostName, family: int, on_answer: Callable[[_Answer], None]) -> None:
        answer: _Answer
        try:
            answer = _addresses_of(name.text, family)
        except (OSError, UnicodeError) as error:
            answer = error
        with suppress(RuntimeError):  # The event loop may have been closed meanwhile.
            self._loop.call_soon_threadsafe(on_answer, answer, context=self._context)


def _addresses_of(host: str, family: int) -> list[str]:
    entries = socket.getaddrinfo(host, None, family=family, type=socket.SOCK_STREAM)
    addresses = dict.fromkeys(str(socket_address[0]) for *_, socket_address in entries)
    return sorted(addresses, key=lambda address: ":" in address)


def _use_last_answer(name: HostName) -> None:
    if name.addresses:
        name.is_overdue = True
        _release_waiters(name)


def _use_ipv4(name: HostName, answer: _Answer) -> None:
    if name.is_looking_up and isinstance(answer, list):
        known_ipv6 = [address for address in name.addresses if ":" in address]
        name.note_answer(answer + known_ipv6)
        _use_last_answer(name)


def _finish(name: HostName, timers: list[asyncio.TimerHandle], answer: _Answer) -> None:
    for timer in timers:
        timer.cancel()
    name.is_looking_up = False
    name.is_overdue = False
    name.note_answer(answer)
    _release_waiters(name)


def _release_waiters(name: HostName) -> None:
    waiters, name.waiters = name.waiters, []
    for on_answer in waiters:
        on_answer()
