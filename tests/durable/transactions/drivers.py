"""A transaction with each library. It commits at the end of its block, or rolls back."""

import inspect
from contextlib import asynccontextmanager, closing, contextmanager
from functools import partial

import asyncpg
import psycopg
import psycopg2
import psycopg2.extras
import sqlalchemy
from sqlalchemy import orm
from sqlalchemy.ext import asyncio as sqlalchemy_async


@contextmanager
def _psycopg(url):
    options = {"row_factory": psycopg.rows.dict_row, "cursor_factory": psycopg.RawCursor}
    with psycopg.connect(url, **options) as connection:
        yield connection


@contextmanager
def _psycopg2(url):
    connection = psycopg2.connect(url, cursor_factory=psycopg2.extras.RealDictCursor)
    with closing(connection), connection:
        yield connection


def _engine(create, driver, url):
    return create(url.replace("://", f"+{driver}://"), poolclass=sqlalchemy.NullPool)


def _connection(driver, url):
    return _engine(sqlalchemy.create_engine, driver, url).begin()


def _session(driver, url):
    return orm.sessionmaker(_engine(sqlalchemy.create_engine, driver, url)).begin()


@contextmanager
def _scoped_session(url):
    session = orm.scoped_session(
        orm.sessionmaker(_engine(sqlalchemy.create_engine, "psycopg", url))
    )
    with closing(session):
        yield session
        session.commit()


@asynccontextmanager
async def _async_psycopg(url):
    async with await psycopg.AsyncConnection.connect(url) as connection:
        yield connection


@asynccontextmanager
async def _asyncpg(url):
    async with (
        asyncpg.create_pool(url, min_size=1) as pool,
        pool.acquire() as connection,
        connection.transaction(),
    ):
        yield connection


def _async_connection(driver, url):
    return _engine(sqlalchemy_async.create_async_engine, driver, url).begin()


def _async_session(driver, url):
    engine = _engine(sqlalchemy_async.create_async_engine, driver, url)
    return sqlalchemy_async.async_sessionmaker(engine).begin()


SYNC = {
    "psycopg": _psycopg,
    "psycopg2": _psycopg2,
    "connection": partial(_connection, "psycopg"),
    "session": partial(_session, "psycopg2"),
    "scoped-session": _scoped_session,
}
ASYNC = {
    "async-psycopg": _async_psycopg,
    "asyncpg": _asyncpg,
    "async-connection": partial(_async_connection, "psycopg"),
    "async-session": partial(_async_session, "asyncpg"),
}
ALL = SYNC | ASYNC


@asynccontextmanager
async def transaction(driver, url):
    if driver in SYNC:
        with SYNC[driver](url) as connection:
            yield connection
    else:
        async with ASYNC[driver](url) as connection:
            yield connection


def run_sql(connection, statement):
    if type(connection).__module__.startswith("sqlalchemy"):
        return connection.execute(sqlalchemy.text(statement))
    if isinstance(connection, psycopg2.extensions.connection):
        return connection.cursor().execute(statement)
    return connection.execute(statement)


async def result_of(call):
    return await call if inspect.iscoroutine(call) else call
