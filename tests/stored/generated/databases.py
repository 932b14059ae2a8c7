"""Lets a real database decide the commits of a simulated store, and hold its SQL tables.

The simulation keeps its clock, delays and faults, and answers reads from its own copy of the rows.
Each commit blocks until the database has answered, so a seed still repeats its run.
"""

from contextlib import closing, contextmanager

from holon_actors.storage.sql_tables import check_outcomes
from holon_actors.storage.store import SomeRefused


def attach(store, connection, run_sql):
    """Have a simulated store use a blocking connection of a real store."""
    call = store._call
    apply = store._commit

    def commit(node, writes):
        try:
            outcomes = connection.commit(writes)
        except SomeRefused as error:
            outcomes = error.outcomes
        pairs = zip(writes, outcomes, strict=True)
        is_applied = apply(node, [write for write, outcome in pairs if outcome is True])
        assert all(is_applied), "the database has applied a write whose guard does not hold"
        return outcomes

    async def call_and_refuse(kind, run):
        response = await call(kind, run)
        return check_outcomes(response) if kind == "commit" else response

    store._commit = commit
    store._call = call_and_refuse
    store.query = lambda run: call("read", lambda: run(connection))
    store.branch = lambda: store
    store.sql = run_sql


class Postgres:
    """The schema of one run, in a database for tests."""

    SCHEMA = "generated_programs"
    TRIGGER = """
    CREATE FUNCTION watch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE TRIGGER watch AFTER INSERT ON watched_ledger FOR EACH ROW EXECUTE FUNCTION watch();
    """

    def __init__(self, store_connection, user_connection):
        self._store_connection = store_connection
        self._user_connection = user_connection

    @classmethod
    @contextmanager
    def open(cls, url):
        """Create the schema anew. A simulation opens no socket, so call this before its run."""
        import psycopg

        from holon_actors.storage.postgres_store import PostgresStore

        with psycopg.connect(url, autocommit=True) as user:
            user.execute(f"DROP SCHEMA IF EXISTS {cls.SCHEMA} CASCADE; CREATE SCHEMA {cls.SCHEMA}")
            user.execute(f"SET search_path = {cls.SCHEMA}")
            separator = "&" if "?" in url else "?"
            address = f"{url}{separator}options=-csearch_path%3D{cls.SCHEMA}"
            with (
                closing(PostgresStore(address)) as store,
                closing(store._connect(lambda: False)) as connection,
            ):
                yield cls(connection, user)

    def attach(self, store):
        attach(store, self._store_connection, self._run_sql)

    def _run_sql(self, statements):
        cursor = self._user_connection.execute(statements)
        return cursor.fetchall() if cursor.description else []
