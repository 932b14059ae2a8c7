"""The results of a commit on SQLite, while a large commit follows it."""

import asyncio
import threading
from contextlib import closing

import pytest

from holon_actors.durable.connection import StoreConnection, store_connection
from holon_actors.storage import sqlite_store
from holon_actors.storage.store import ABSENT, Write


class TwoCommits:
    """A commit of one write, and one of twenty that stops before and after its statements."""

    def __init__(self, store, monkeypatch):
        self.connection = StoreConnection(store)
        self.second_began = threading.Event()
        self.may_apply = threading.Event()
        self.may_return = threading.Event()
        commit = sqlite_store._Connection.commit

        def commit_in_stages(connection, writes):
            if len(writes) == 1:
                return commit(connection, writes)
            self.second_began.set()
            self.may_apply.wait()
            applied = commit(connection, writes)
            self.may_return.wait()
            return applied

        monkeypatch.setattr(sqlite_store._Connection, "commit", commit_in_stages)

    async def start(self):
        self.first = self.connection.write(Write(b"first", ABSENT, 1, b""))
        await asyncio.sleep(0)
        self.others = [self.connection.write(Write(b"%d" % at, ABSENT, 1, b"")) for at in range(20)]
        await asyncio.to_thread(self.second_began.wait)


@pytest.fixture
async def commits(tmp_path, monkeypatch):
    with closing(sqlite_store.SqliteStore(tmp_path / "store.db")) as store:
        commits = TwoCommits(store, monkeypatch)
        yield commits
        commits.may_apply.set()
        commits.may_return.set()
        assert await asyncio.gather(*commits.others) == [True] * 20
        assert not store.before_sync


async def test_writers_continue_when_the_next_commit_waits_for_the_disk(commits, monkeypatch):
    monkeypatch.setattr(store_connection, "_DELAY_MAX_S", 3600)
    await commits.start()
    assert not commits.first.done()
    commits.may_apply.set()
    assert await commits.first
    assert not any(each.done() for each in commits.others)


async def test_a_commit_that_is_stuck_does_not_keep_the_results_of_the_last_one(commits):
    await commits.start()
    assert await commits.first


async def test_closing_delivers_the_results_of_what_is_committed(commits, monkeypatch):
    monkeypatch.setattr(store_connection, "_DELAY_MAX_S", 3600)
    await commits.start()
    commits.connection.close()
    assert commits.first.result() is True
