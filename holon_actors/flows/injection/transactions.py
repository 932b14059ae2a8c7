"""The body of a flow with `transaction=`, whose changes to a database take effect exactly once.

As a step of a job, the flow writes its result, the *receipt*, through the same connection as its
own changes. Both commit together when the resource closes. So after a crash, either the receipt is
there and the step is done, or nothing has changed and the step can run again.

A thread keeps running after a timeout or a cancellation. When its function returns, `GivenUp` is
raised, so that the resource rolls back what the caller takes for failed.

A *body* is the object that defines what a flow does. A *step* is a call of a flow whose result a
durable job records.
"""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import cached_property, partial
from typing import Any, NamedTuple, Protocol
from weakref import WeakKeyDictionary

from holon_actors.errors import ConfigError
from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.calling.stopping import as_cleanup, stops
from holon_actors.flows.injection.resource_set import current_resources
from holon_actors.flows.inputs import Parameters
from holon_actors.flows.resources import Resource, check_sync_needs
from holon_actors.flows.running import current_call, current_step
from holon_actors.flows.stages import StageCancelled
from holon_actors.storage.app_connections import AppConnection, adapt, run_now

# The key of the transaction among the function's needs. No real parameter can have this name.
_CONNECTION = "<transaction>"

_log = logging.getLogger("holon_actors.durable")
# The flows that were warned about, for each engine. The key is the engine's `ResourceSet`.
_reported: WeakKeyDictionary[Any, set[str]] = WeakKeyDictionary()


class GivenUp(StageCancelled, Exception):
    """The function has returned after a timeout or a cancellation, and must not commit.

    Unlike other cancellations it is an `Exception`, as many resources roll back only for those.
    """


class OpenReceipt(Protocol):
    """Where one attempt of a step may store its result."""

    async def check(self, where: str, connection: AppConnection) -> None:
        """Raise `ConfigError` if a connection cannot write it."""

    async def write(self, connection: AppConnection, result: Any) -> None:
        """Store the result, or raise if the attempt must not commit."""

    async def explain(self, connection: AppConnection, error: Exception) -> None:
        """Add to an error what only the connection knows about it."""


class StepCommit(NamedTuple):
    """What the function needs for its commit. A job passes it in `StepInfo.commit`."""

    receipt: OpenReceipt | None = None  # Only a store in PostgreSQL has receipts.
    # Announces the commit to the job. It returns False if the job has given the attempt up.
    announce: Callable[[], bool] | None = None

    def start(self, label: str) -> None:
        """Raise `GivenUp` unless the resource may commit now."""
        is_stopped = any(stop.thread is not None and stop.applies() for stop in stops.get())
        if is_stopped or (self.announce is not None and not self.announce()):
            raise GivenUp(f"flow {label!r} is rolled back, as it has timed out or was cancelled")


@dataclass(frozen=True, eq=False)
class TransactionBody(FunctionBody):
    """A function around which a resource holds a transaction."""

    transaction: Resource[Any]

    @cached_property
    def needs(self) -> dict[str, Resource[Any]]:
        """The resources of the function, and last the transaction."""
        return {**self.contract.needs, _CONNECTION: self.transaction}

    @cached_property
    def parameters(self) -> Parameters:
        """The parameters of the function. No input can name the transaction."""
        return replace(self.contract.parameters, resources=frozenset(self.needs))

    def receiver_of_needs(self, label: str) -> Callable[..., Any]:
        """See `FunctionBody`."""
        call = self._call_async if self.is_async else self._call
        return partial(call, label)

    def check_durable(self, name: str) -> None:
        """See `FunctionBody`."""
        raise ConfigError(
            f"flow {name!r} has durable=True and transaction=: a durable function holds no"
            " transaction, so give the option to one of its steps"
        )

    def _call(self, label: str, /, *args: Any, **kwargs: Any) -> Any:
        raw_connection = kwargs.pop(_CONNECTION)
        with _own_commit(label) as commit:
            receipt = commit.receipt
            if receipt is None:
                result = self.function(*args, **kwargs)
            else:
                connection = run_now(self._adapt_connection(label, raw_connection, receipt))
                try:
                    result = self.function(*args, **kwargs)
                    run_now(receipt.write(connection, result))
                except Exception as error:
                    run_now(receipt.explain(connection, error))
                    raise
            commit.start(label)
            return result

    async def _call_async(self, label: str, /, *args: Any, **kwargs: Any) -> Any:
        raw_connection = kwargs.pop(_CONNECTION)
        with _own_commit(label) as commit:
            receipt = commit.receipt
            if receipt is None:
                result = await self.function(*args, **kwargs)
            else:
                connection = await self._adapt_connection(label, raw_connection, receipt)
                try:
                    result = await self.function(*args, **kwargs)
                    await receipt.write(connection, result)
                except Exception as error:
                    await receipt.explain(connection, error)
                    raise
            commit.start(label)
            return result

    async def _adapt_connection(
        self, label: str, raw_connection: object, receipt: OpenReceipt
    ) -> AppConnection:
        """Adapt the resource's connection, and check that it can write the receipt."""
        where = f"flow {label!r} with transaction={self.transaction.name}"
        is_async = None if self.is_async else False
        connection = await adapt(where, raw_connection, is_async=is_async)
        await receipt.check(where, connection)
        return connection

    def __reduce__(self) -> tuple[Any, ...]:
        return with_transaction, (FunctionBody(self.function), self.transaction)


def with_transaction(body: object, transaction: object) -> TransactionBody:
    """Return the body for `flow(transaction=)`. Raises `ConfigError`."""
    if not isinstance(transaction, Resource) or transaction.scope != "call":
        described = transaction if isinstance(transaction, Resource) else type(transaction).__name__
        raise ConfigError(
            f'flow(transaction={described}): expected a function with @resource(scope="call") that'
            " yields a connection in a transaction"
        )
    where = f"flow(transaction={transaction.name})"
    if not isinstance(body, FunctionBody) or body.is_generator:
        raise ConfigError(
            f"{where}: only a function that returns its result has a transaction, and no generator"
            " or composition: give the option to the function that runs the SQL"
        )
    if not body.is_async:
        check_sync_needs(f"the function of {where}", {_CONNECTION: transaction})
    return TransactionBody(body.function, transaction)


@contextmanager
def _own_commit(label: str) -> Iterator[StepCommit]:
    """Take the commit of the running step, so that the flows that it calls find none."""
    step = current_step.get()
    if step is None or step.commit is None:
        if step is not None:
            _report_part_of_step(label)
        # Another function may call this flow to clean up after its own timeout, and that commits.
        is_called_by_function = current_call().flow not in (None, label)
        with as_cleanup() if is_called_by_function else nullcontext():
            yield StepCommit()
        return
    with current_step.set(step._replace(commit=None)):
        yield step.commit


def _report_part_of_step(label: str) -> None:
    """Warn, once for each flow and engine, that a flow within a step gets no receipt."""
    reported = _reported.setdefault(current_resources(), set())
    if label not in reported:
        reported.add(label)
        _log.warning(
            "flow %r has transaction=, but runs at least once, as it is only a part of a step",
            label,
        )
