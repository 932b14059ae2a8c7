"""The client of the project's store, whose calls follow Django's transactions.

A job that is submitted in an `atomic()` block must exist only if the block commits. If the store is
in that database, the submit joins the transaction. Otherwise it is put off until all open
transactions have committed.

The *store* is the database in which Holon keeps jobs, which are runs of durable flows, and stored
actors. Events for jobs and sends to stored actors follow transactions in the same way as submits.
"""

from collections.abc import Callable, Coroutine, Iterator
from functools import cache, partial
from typing import Any, TypeVar

from django.db import DEFAULT_DB_ALIAS, connections, transaction

from holon_actors import blocking, durable
from holon_actors.durable.client import AfterCommit
from holon_actors.flows import resource
from holon_actors.flows.inputs import NO_INPUT
from holon_actors.integrations.django.store_settings import project_store

T = TypeVar("T")


@resource(scope="call")
def atomic() -> Iterator[Any]:
    """An `atomic()` block of the store's database, or else of `default`, for
    `@flow(transaction=atomic)`. Its value is Django's connection.
    """
    alias = project_store().alias
    with transaction.atomic(using=alias):
        yield connections[alias]


def _or_current(connection: Any) -> Any:
    """Return the `connection=` argument for a call of the client.

    That is `connection` if it is given, or else the store's database if that has an open
    transaction. If only other transactions are open, it is an `AfterCommit`, which puts the call
    off until they have committed. Without any transaction, it is None.
    """
    if connection is not None:
        return connection
    store = project_store()
    store_database = connections[store.alias]
    if (
        store.is_in_database
        and store_database.connection is not None
        and not store_database.autocommit
    ):
        return store_database
    default = connections[DEFAULT_DB_ALIAS]
    databases = set(filter(_is_in_transaction, connections.all(initialized_only=True)))
    # The store's database, or else the default one, counts even in the block of a `TestCase`.
    if store_database.in_atomic_block:
        databases.add(store_database)
    elif default.in_atomic_block:
        databases.add(default)
    if not databases:
        return None
    return AfterCommit(partial(_after_all_commits, databases))


def _is_in_transaction(database: Any) -> bool:
    """Return whether a database is in an `atomic()` block other than that of a `TestCase`.

    The block of a `TestCase` never commits.
    """
    return not all(getattr(block, "_from_testcase", False) for block in database.atomic_blocks)


def _after_all_commits(databases: set[Any], callback: Callable[[], None]) -> None:
    """Call `callback` once the transactions of all `databases` have committed."""
    uncommitted = set(databases)

    def note_commit(database: Any) -> None:
        uncommitted.discard(database)
        if not uncommitted:
            callback()

    for database in databases:
        database.on_commit(partial(note_commit, database))


@cache
def _client_of(address: str) -> durable.DurableEngine:
    return durable.DurableEngine(address)


class _ProjectRef(blocking.EntityRef):
    """An entity reference whose sends follow the transaction, as do references in its replies."""

    __wire_name__ = "holon.EntityRef"

    @property
    def _engine(self) -> durable.DurableEngine:
        return jobs._engine

    def _blocking(self, value: T) -> T:
        """Turn the entity references in a reply into `_ProjectRef`s, in place."""
        for ref in durable.refs_in(value):
            object.__setattr__(ref, "__class__", _ProjectRef)
        return value

    def send(  # type: ignore[override]
        self,
        message: object,
        id: str | None = None,  # noqa: A002
        *,
        connection: Any = None,
    ) -> None:
        super().send(message, id, connection=_or_current(connection))


class _DirectClient(blocking.DurableEngine):
    """A client that ignores transactions.

    It looks up the store at each call, because it is imported before a test run has set up its
    environment.
    """

    def __init__(self) -> None:
        self._given_loop = self._own_loop = None

    @property
    def _engine(self) -> durable.DurableEngine:  # type: ignore[override]
        return _client_of(project_store().address)


class _ProjectClient(_DirectClient):
    """A `blocking.DurableEngine` that is a client of the project's store. In an `atomic()` block,
    its submits, events and sends take effect with the commit. `execute` and `ask` never wait for
    one.
    """

    def _call_with(self, connection: Any, call: Callable[..., Coroutine[Any, Any, T]]) -> T:
        return super()._call_with(_or_current(connection), call)

    def submit(self, *args: Any, connection: Any = None, **options: Any) -> Any:
        # Without a connection, a submit would take a shortcut past `_call_with`.
        return super().submit(*args, connection=_or_current(connection), **options)

    def execute(self, flow_or_name: Any, data: Any = NO_INPUT, **options: Any) -> Any:
        return _DirectClient().execute(flow_or_name, data, **options)

    def _wrap_entity_ref(self, async_ref: durable.EntityRef) -> blocking.EntityRef:
        return _ProjectRef.of(async_ref)

    def __repr__(self) -> str:
        return "<client of the project's store>"


jobs: blocking.DurableEngine = _ProjectClient()
direct_jobs: blocking.DurableEngine = _DirectClient()  # It joins no transaction.
