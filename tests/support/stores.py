"""Fixtures for real stores. `tests/conftest.py` makes them available to all tests."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING
from unittest.mock import patch

import pytest

from tests.support.services.server import ServiceMissing, skip_or_fail

if TYPE_CHECKING:
    from tests.support.services.postgres import PostgresServer

__all__ = ["_shared_postgres", "postgres", "postgres_url", "store_url"]

# The test that first asks for the shared server may have a temporary directory of its own.
_TEMPORARY_DIRECTORY = tempfile.gettempdir()


@pytest.fixture(scope="session")
def _shared_postgres() -> Iterator[PostgresServer]:
    from tests.support.services.postgres import running_postgres

    try:
        with ExitStack() as stack:
            with patch.object(tempfile, "tempdir", _TEMPORARY_DIRECTORY):
                # Without fsync, commits still survive the end of the server's processes.
                server = stack.enter_context(running_postgres("fsync=off"))
            yield server
    except ServiceMissing as error:
        skip_or_fail(error)


@pytest.fixture
def postgres(_shared_postgres: PostgresServer) -> PostgresServer:
    """A running server, which a test may stop, kill or freeze, and leave so."""
    _shared_postgres.ensure_running()
    return _shared_postgres


@pytest.fixture
def postgres_url(postgres: PostgresServer) -> str:
    """The URL of an empty database of `postgres`."""
    return postgres.new_database()


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.services("postgres"))])
def store_url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """The address of a store that does not exist yet: a SQLite file, or a PostgreSQL database."""
    if request.param == "sqlite":
        return str(tmp_path / "store.db")
    return request.getfixturevalue("postgres_url")
