"""The task of a cluster that runs one batch. This module is imported by the cluster's workers.

Each of their processes has one engine, on an event loop in a thread of its own, for all batches
that it gets. So flows run there as they do on a `Worker`.
"""

from __future__ import annotations

import asyncio
import atexit
import logging
from collections import OrderedDict
from collections.abc import Callable
from concurrent.futures import Future, wait
from dataclasses import replace
from functools import cache
from threading import Lock, Thread
from uuid import uuid4

from holon_actors.distributed.backends.flow_code import load_flow
from holon_actors.distributed.messages import BatchDone, RunBatch
from holon_actors.distributed.packed import Packed
from holon_actors.distributed.worker.batch_runner import BatchAnswer, BatchRunner
from holon_actors.distributed.worker.task_log import LogCapture, TaskLog
from holon_actors.runtime import Engine
from holon_actors.serving import Catalog, FlowServer
from holon_actors.serving.lifecycle import flow_server

__all__ = ["Answers", "process_token", "run_batch"]

Answers = list[BatchAnswer]

_CONCURRENCY = 10_000  # the cluster limits how many batches come at a time
_TIMEOUT_S = 86_400.0  # of a batch without a time limit
_CLOSE_S = 30.0
_FLOWS_MAX = 64  # that are kept loaded
_LOOK_S = 0.2  # how often to look whether a batch was cancelled


@cache
def process_token() -> str:
    """Return what tells this process from others that had its address before."""
    return uuid4().hex


def run_batch(
    batch: RunBatch,
    code: Packed,
    *values: Packed,
    is_cancelled: Callable[[], bool] = lambda: False,
) -> Answers:
    """Run a batch, whose input comes in `values`, and return what a worker would answer."""
    pieces = [replace(piece, value=value) for piece, value in zip(batch.input, values, strict=True)]
    batch = replace(batch, input=pieces, version=None)
    return _host().run(batch, code, is_cancelled)


@cache
def _host() -> _Host:
    return _Host()


class _Host:
    """The engine of this process. It lives as long as the process."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        Thread(target=self._loop.run_forever, name="holon-tasks", daemon=True).start()
        self._engine = asyncio.run_coroutine_threadsafe(self._start(), self._loop).result()
        atexit.register(self._close)
        self._capture = LogCapture()
        logging.getLogger().addHandler(self._capture)
        self._lock = Lock()
        self._servers: OrderedDict[tuple[str, bytes], FlowServer] = OrderedDict()

    @staticmethod
    async def _start() -> Engine:
        engine = Engine(max_concurrency=_CONCURRENCY, name="cluster")
        await engine.start()
        return engine

    def _close(self) -> None:
        """Close the resources of the flows, if the cluster lets this process exit in order."""
        closing = asyncio.run_coroutine_threadsafe(self._engine.shutdown(0.0), self._loop)
        closing.result(_CLOSE_S)

    def run(self, batch: RunBatch, code: Packed, is_cancelled: Callable[[], bool]) -> Answers:
        """Run a batch. Blocks until it is done."""
        server = self._server_of(batch.flow, code)
        answers: Answers = []
        done: Future[None] = Future()

        def send(answer: BatchAnswer) -> None:
            answers.append(answer)
            if not isinstance(answer, BatchDone) or answer.took_s is not None:
                done.set_result(None)

        runner = BatchRunner(server, batch, self._loop.time, send, TaskLog(self._capture))

        def begin() -> None:
            try:
                runner.begin()
            except Exception as error:  # noqa: BLE001  # nothing else would end the wait below
                done.set_exception(error)

        self._loop.call_soon_threadsafe(begin)
        try:
            while not wait([done], _LOOK_S).done:
                if is_cancelled():
                    return answers
            done.result()
        finally:  # Ray interrupts the thread
            if not done.done():
                self._loop.call_soon_threadsafe(runner.cancel)
        return answers

    def _server_of(self, name: str, code: Packed) -> FlowServer:
        """Return what runs a flow. Each flow is loaded once."""
        key = name, b"".join((code.content, *(code.buffers or ())))
        with self._lock:
            server = self._servers.pop(key, None)
            if server is None:
                catalog = Catalog({name: load_flow(code)})
                server = flow_server(
                    catalog, self._engine, self._loop, keeps_keys=False, timeout=_TIMEOUT_S
                )
            self._servers[key] = server
            if len(self._servers) > _FLOWS_MAX:
                self._servers.popitem(last=False)
            return server
