"""A further backend: runs a program in a `TestEngine`, which has to keep the same rules.

That engine is one host without faults, and it has a clock of its own. Scripts sleep by the clock of
the event loop, which is virtual here, and a task keeps moving the engine's clock behind that.
"""

import asyncio
import sqlite3
import tempfile
from contextlib import closing
from dataclasses import replace
from itertools import compress
from pathlib import Path

from holon_actors.storage.store import with_joined
from holon_actors.testing import TestEngine
from tests.stored.generated.interpreter import Session, work
from tests.stored.generated.programs import POISON
from tests.stored.generated.records import Run
from tests.stored.generated.world import World, recording
from tests.support.virtual_time import run_virtual


class InTestEngine:
    arguments = ("--test-engine",)

    def execute(self, program, is_waiting):
        """Return the record of a run, without the faults and the crowd of the program."""
        actions = [action for action in program.actions if not _has_poison(action)]
        program = replace(program, actions=actions, faults=[], crowd=[], host_count=1, commit_s=0.0)
        session = Session(Run(program))
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "store.db")
            with closing(sqlite3.connect(path)) as database, recording(session):
                run_virtual(_EngineWorld(session, path, database).play(is_waiting))
        return session.run


def _has_poison(action):
    return any(step.op == POISON for script in action.scripts[0].walk() for step in script.steps)


class _EngineWorld(World):
    def __init__(self, session, path, database):
        super().__init__(session)
        self.database = database
        self.step_s = 0.1
        self.caller = TestEngine(
            [work],
            entities=session.classes.values(),
            store=path if self.has_sql else None,
            **self.host_limits,
        )
        # A `TestEngine` shows neither its commits nor its clock.
        self._watch_commits(self.caller._store._table)
        start_s = self.caller._clock.now()
        session.clock = lambda: self.caller._clock.now() - start_s

    def _watch_commits(self, table):
        commit = table.commit

        def commit_and_note(writes):
            is_applied = commit(writes)
            self.note_commit(with_joined(compress(writes, is_applied)))
            return is_applied

        table.commit = commit_and_note

    async def play(self, is_waiting):
        self.create_tables()
        async with self.caller, asyncio.TaskGroup() as tasks:
            moving = tasks.create_task(self._move_clock())
            await self.create_unique_indexes()
            await self.do_actions_and_faults()
            await self.finish(is_waiting)
            moving.cancel()

    async def _move_clock(self):
        while True:
            step_s = self.step_s
            await asyncio.sleep(step_s)
            await self.caller.advance(step_s)

    def sql(self, statements):
        if statements.startswith("SELECT"):
            return self.database.execute(statements).fetchall()
        return self.database.executescript(statements).fetchall()

    def note_long_wait(self):
        self.step_s = 1
