"""What a database driver returns is stored as an equal value, or an error says what to pass."""

import re
import sqlite3
import sys
from contextlib import closing

import pytest
from holon_transports import CodecError

from holon_actors.persistence.codec import value_digest, values
from holon_actors.persistence.codec.inputs import encode_input
from tests.support.last_release import THIS_VERSION

UUID = "'12345678-1234-5678-1234-567812345678'::uuid"
COMMON = [
    *("1::int2", "1::int8", "1.5::float8", "1.50::numeric", "1::money", "true", "null"),
    *("'a'::text", "'a'::char(3)", "'a'::bytea", "'a b'::tsvector", UUID, f"array[{UUID}]"),
    *("current_date", "localtime", "current_time", "localtimestamp", "now()", "'3 days'::interval"),
    *("'[1, {}]'::json", "'[1.5]'::jsonb", "array[[1], [2]]", "row(1, 2)"),
    *("'127.0.0.1'::inet", "'127.0.0.0/8'::cidr", "'08002b010203'::macaddr"),
]
SPECIAL = [
    *("int4range(1, 5)", "tstzrange(now(), null)", "int4multirange(int4range(1, 5))"),
    *("B'101'", "point(1, 2)", "'((0,0),(1,1),(1,0))'::polygon"),
]
QUERY = "select " + ", ".join(f"{sql} as c{index}" for index, sql in enumerate(COMMON + SPECIAL))


def check_equal(value):
    loaded = values.load(values.dump(value))
    assert loaded == value
    assert value_digest(loaded) == value_digest(value)
    assert values.load(encode_input(None, value).data) == value


def check_equal_or_advised(value):
    try:
        values.dump(value)
    except CodecError as error:
        reason = str(error)
    else:
        return check_equal(value)
    assert re.search(": pass |as a plain (tuple|str): convert it", reason), reason
    return None


def check_row(row):
    columns = tuple(row)
    for value in columns[: len(COMMON)]:
        check_equal(value)
    for value in (*columns[len(COMMON) :], row):
        check_equal_or_advised(value)


@pytest.mark.services("postgres")
def test_the_columns_of_psycopg(postgres_url):
    import psycopg

    with psycopg.connect(postgres_url, row_factory=psycopg.rows.namedtuple_row) as connection:
        check_row(connection.execute(QUERY).fetchone())


@pytest.mark.services("postgres")
async def test_the_columns_of_asyncpg(postgres_url):
    import asyncpg

    connection = await asyncpg.connect(postgres_url)
    row = await connection.fetchrow(QUERY)
    await connection.close()
    check_row(row)


@pytest.mark.services("postgres")
@pytest.mark.parametrize("driver", ["asyncpg", "psycopg"])
async def test_the_columns_and_rows_of_sqlalchemy(postgres_url, driver):
    from sqlalchemy import NullPool
    from sqlalchemy.ext.asyncio import create_async_engine

    database = create_async_engine(postgres_url.replace("://", f"+{driver}://"), poolclass=NullPool)
    async with database.connect() as connection:
        check_row((await connection.exec_driver_sql(QUERY)).one())
        result = await connection.exec_driver_sql(f"select {UUID}, generate_series(1, 5)")
    rows = result.all()
    for value in (rows, rows[0], rows[0]._mapping, [row._mapping for row in rows]):
        check_equal(value)


def main():
    """Check Django's columns. Its settings are global, so this needs a process of its own."""
    from django.conf import settings
    from django.db import connection
    from psycopg.conninfo import conninfo_to_dict

    options = conninfo_to_dict(sys.argv[1])
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname")}
    settings.configure(DATABASES={"default": {**database, "OPTIONS": options}})
    with connection.cursor() as cursor:
        cursor.execute(QUERY)
        check_row(cursor.fetchone())
    sys.stdout.write("checked")


@pytest.mark.services("postgres")
def test_the_columns_of_django(postgres_url):
    assert THIS_VERSION.run("tests.durable.codec.test_driver_values", postgres_url) == "checked"


@pytest.mark.parametrize("use", [values.dump, value_digest])
def test_the_error_for_a_row_says_what_to_pass(use):
    from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

    class Base(DeclarativeBase):
        pass

    class User(Base):
        __tablename__ = "users"
        id: Mapped[int] = mapped_column(primary_key=True)

    with pytest.raises(CodecError, match="primary key"):
        use(User(id=1))
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.row_factory = sqlite3.Row
        with pytest.raises(CodecError, match=r"dict\(row\)"):
            use(connection.execute("select 1").fetchone())
