"""Reads the items of a generator flow, for the commands.

An engine cannot stream from a worker process. So in such a process a wrapper flow, the *reader*,
consumes the generator. It returns the items as a list, or sends each through a Unix socket and
waits for one byte that says the item was shown.
"""

import asyncio
import base64
import inspect
import pickle
import socket
import struct
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, closing, contextmanager, suppress
from functools import lru_cache
from tempfile import TemporaryDirectory
from typing import Any

from holon_actors.flows import Flow, coerce_input, flow
from holon_actors.flows.calling.engine_hooks import internal
from holon_actors.flows.signatures.shape import is_async_generator
from holon_actors.runtime import Engine, Execution
from holon_actors.runtime.streaming import is_in_process, items_of, pass_on_from_loop, submit_stream
from holon_actors.runtime.submission import submitter_of
from holon_actors.typed_values.json_values import BytesText
from holon_actors.typed_values.to_json import plain

AnyFlow = Flow[Any, Any]
Show = Callable[[Any], Awaitable[None]]

_LENGTH = struct.Struct("!Q")  # precedes each pickled item on the socket


class StreamedRun:
    """One run of a generator flow. Its items go to `show` as they come, or else into a list."""

    def __init__(self, show: Show | None) -> None:
        # The error of showing or copying an item. The execution is cancelled when it is set.
        self.output_error: Exception | None = None
        self._show = show
        self._items: list[Any] = []
        self._attempt = 1  # the attempt that has produced `_items`
        self._execution: Execution[Any]

    async def submit(
        self, engine: Engine, streamed: AnyFlow, value: Any, stack: AsyncExitStack, **options: Any
    ) -> Execution[Any]:
        """Queue the flow, with the options and errors of `Engine.submit`."""
        submitter = submitter_of(engine)
        # The placement says where the flow runs. `is_in_process` is true for a worker process.
        placement = submitter.isolations.placement_of(streamed, options.get("isolation"), True)
        if not is_in_process(streamed, placement):
            self._execution = submit_stream(
                engine, streamed, value, self._put, may_repeat_items=True, **options
            )
            return self._execution

        address = None if self._show is None else await self._listen(stack)
        reader = _reader_of(streamed)
        placement = submitter.isolations.placement_of(streamed, "process", True).of_wrapper(reader)
        reader_input = address, coerce_input(streamed, value)
        timeout = options.get("timeout")
        trace = options["trace"]
        execution = submitter.make_execution(
            reader, reader_input, timeout, trace=trace, placement=placement, called=streamed
        )
        self._execution = execution
        submitter.enqueue(execution)
        return execution

    def result(self) -> list[Any]:
        """Return the items of the attempt that has succeeded, except those that were shown."""
        is_last = self._attempt == self._execution.attempts
        return self._execution.result() or (self._items if is_last else [])

    async def _put(self, item: Any) -> None:
        """Show an item, or add it to the list. A new attempt of the flow starts a new list."""
        attempt = self._execution.attempts
        if attempt != self._attempt:
            self._attempt = attempt
            self._items = []
        # A list can start again, but an item that was shown cannot be taken back.
        if self._show is not None and self._execution.may_retry:
            self._execution._forbid_retries()
        try:
            if self._show is None:
                self._items.append(_copy_of(item))
            else:
                await self._show(item)
        except Exception as error:  # noqa: BLE001  # not the flow's error, so no retry
            self.output_error = error
            self._execution.cancel()
        await asyncio.sleep(0)  # lets a flow that never waits be cancelled

    async def _listen(self, stack: AsyncExitStack) -> str:
        """Listen for the reader's items until `stack` closes. Returns the socket's path."""
        address = f"{stack.enter_context(TemporaryDirectory(prefix='holon-'))}/items"
        server = await asyncio.start_unix_server(self._receive, address)
        stack.callback(server.close)
        return address

    async def _receive(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Show each item that the reader sends, and confirm it with one byte."""
        # asyncio would log the cancellation at the end of the command as an error.
        ends = asyncio.IncompleteReadError, OSError, asyncio.CancelledError
        with closing(writer), suppress(*ends):
            while not self._execution.done():
                (length,) = _LENGTH.unpack(await reader.readexactly(_LENGTH.size))
                data = await reader.readexactly(length)
                await self._put(pickle.loads(data))  # noqa: S301  # only this user can connect
                writer.write(b".")


def _copy_of(item: Any) -> Any:
    """Return an item as JSON values and bytes. The flow may change the item later."""

    def with_bytes(value: Any) -> Any:
        if type(value) is dict:
            return {with_bytes(key): with_bytes(part) for key, part in value.items()}
        if type(value) is list:
            return [with_bytes(part) for part in value]
        return base64.b64decode(value) if type(value) is BytesText else value

    return with_bytes(plain(item))


@contextmanager
def _outlet(address: str | None, items: list[Any]) -> Iterator[Callable[[Any], None]]:
    """Yield the function to which the reader passes each item.

    Without an `address`, it adds the item to `items`. Otherwise it sends the item to that socket,
    and waits until the command has shown it.
    """
    if address is None:
        yield lambda item: items.append(_copy_of(item))
        return
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(address)

        def send(item: Any) -> None:
            data = pickle.dumps(plain(item))
            connection.sendall(_LENGTH.pack(len(data)) + data)
            connection.recv(1)

        yield send


@lru_cache(64)  # a worker process gets the code of each flow once
def _reader_of(streamed: AnyFlow) -> AnyFlow:
    """Return a flow that takes an address and a valid input, and reads the items of `streamed`."""

    def read(reader_input: Any) -> list[Any]:
        address, value = reader_input
        items: list[Any] = []
        with _outlet(address, items) as put, items_of(name, streamed.apply(value)) as generator:
            for item in generator:
                put(item)
        return items

    async def read_async(reader_input: Any) -> list[Any]:
        address, value = reader_input
        items: list[Any] = []
        generator = streamed.apply(value)
        generator = await generator if inspect.isawaitable(generator) else generator
        with _outlet(address, items) as put:

            async def put_async(item: Any) -> None:
                put(item)

            await pass_on_from_loop(name, generator, put_async)
        return items

    name = streamed.meta.name
    is_async = streamed.is_async or is_async_generator(streamed)
    return flow(internal(read_async if is_async else read), name=name)


def with_item_list(streamed: AnyFlow) -> AnyFlow:
    """Return a generator flow with a last stage that reads its items into a list."""

    def items(generator: Any) -> list[Any]:
        return list(generator)

    async def async_items(generator: Any) -> list[Any]:
        return [item async for item in generator]

    read: Callable[[Any], Any] = async_items if is_async_generator(streamed) else items
    last: AnyFlow = flow(read, name="items")
    combined: AnyFlow = flow(streamed | last, name=streamed.meta.name)
    return combined
