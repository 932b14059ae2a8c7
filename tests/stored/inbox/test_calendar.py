"""Reminders with `cron=`."""

import asyncio
import time
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import count
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from holon_actors import ConfigError, DurableEngine, Schedule, StoredActor, flows, handler
from holon_actors.durable.admin import drop_messages
from holon_actors.persistence.rows import EntityHead, Name, entity_layouts
from holon_actors.persistence.rows.entity_layouts import PARKED_S
from holon_actors.stored.core import work_queue
from holon_actors.stored.core.rows import KeyRows
from holon_actors.stored.new_effects import make_cron_reminder
from holon_actors.testing import Constant, StoreProfile, TestEngine
from tests.stored.kit import simulated

ADA = Name("Club", "ada")


@dataclass
class Meetings:
    times: list[datetime] = field(default_factory=list)


class Club(StoredActor[Meetings]):
    @handler
    async def plan(self, options: dict[str, Any], busy_s: float = 0) -> None:
        if busy_s:
            await asyncio.sleep(busy_s)
        self.remind("meeting", Club.meet(), **options)

    @handler
    def meet(self) -> None:
        self.state.times.append(flows.now())

    @handler
    def read(self) -> list[datetime]:
        return self.state.times

    @handler
    def close(self) -> None:
        self.delete()


def test_a_reminder_has_the_times_of_a_schedule_also_when_the_clocks_change():
    with TestEngine(entities=[Club], start=datetime(2030, 10, 26, tzinfo=UTC)) as engine:
        club = engine.ref(Club, "ada")
        club.ask(Club.plan({"cron": "30 2 * * *", "tz": "Europe/Berlin"}))
        engine.advance("3d")
        times = [f"{run:%d %H:%M}" for run in club.ask(Club.read())]
    assert times == ["26 00:30", "27 00:30", "28 01:30"]


def test_a_monthly_reminder_follows_the_lengths_of_months_and_a_new_zone():
    with TestEngine(entities=[Club], start=datetime(2030, 1, 15, tzinfo=UTC)) as engine:
        club = engine.ref(Club, "ada")
        club.ask(Club.plan({"cron": "0 0 1 * *"}))
        engine.advance("60d")
        club.ask(Club.plan({"cron": "0 0 1 * *", "tz": "Asia/Tokyo"}))
        engine.advance("30d")
        times = [f"{run:%m-%d %H}" for run in club.ask(Club.read())]
    assert times == ["02-01 00", "03-01 00", "03-31 15"]


@pytest.mark.parametrize(
    ("nickname", "fields"),
    [
        ("@hourly", "0 * * * *"),
        ("@daily", "0 0 * * *"),
        ("@midnight", "0 0 * * *"),
        ("@weekly", "0 0 * * 0"),
        ("@monthly", "0 0 1 * *"),
        ("@yearly", "0 0 1 1 *"),
        (" @annually ", "0 0 1 1 *"),
    ],
)
def test_a_nickname_is_stored_as_its_five_fields(nickname, fields):
    assert make_cron_reminder("meeting", Club.meet(), nickname, "UTC").cron == [fields, "UTC"]
    assert Schedule("report", nickname).expression == fields


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"cron": "monthly"}, r"remind\(cron"),
        ({"cron": "@reboot"}, r"remind\(cron.*@daily"),
        ({"cron": "0 0 30 2 *"}, r"remind\(cron"),
        ({"cron": "0 0 * * *", "tz": "Berlin"}, r"remind\(tz"),
        ({"cron": "0 0 * * *", "every": "1d"}, "without after="),
        ({"cron": "0 0 * * *", "after": 0}, "without after="),
        ({"every": "1d", "tz": ZoneInfo("Asia/Tokyo")}, "give both"),
    ],
)
def test_invalid_arguments_fail_the_call(options, problem):
    with pytest.raises(ConfigError, match=problem):
        Club("ada").remind("meeting", Club.meet(), **options)


@simulated
async def test_setting_it_again_skips_no_run_and_writes_nothing(bank):
    await bank.host_all(Club)
    club = bank.ref(Club)
    await club.ask(Club.plan({"cron": "* * * * *"}))
    version = bank.copy_rows()[ADA.head].stamp
    await club.ask(Club.plan({"cron": "*  * * * *", "tz": "UTC"}))
    assert bank.copy_rows()[ADA.head].stamp == version
    await club.ask(Club.plan({"cron": "* * * * *"}, busy_s=60), timeout=100)
    await asyncio.sleep(1)
    assert len(await club.ask(Club.read())) == 1


@simulated
async def test_missed_times_run_once(bank):
    await bank.host_all(Club)
    await asyncio.sleep(70 - time.time() % 60)
    await bank.ref(Club).ask(Club.plan({"cron": "* * * * *"}))
    await bank.crash_and_restart(down_s=180)
    assert len(await bank.ref(Club).ask(Club.read())) == 1
    (reminder,) = (await bank.read_stored(Club)).reminders
    assert (reminder.cron, reminder.tz, reminder.every) == ("* * * * *", "UTC", None)
    assert reminder.due % 60 == 0


@simulated
async def test_the_handler_on_an_engine_with_a_slow_clock_reads_no_earlier_time(bank):
    store = bank.sim.store()
    store.profile = StoreProfile(delay=Constant(0.05))
    bank.sim.node(
        "app", start=lambda app: DurableEngine(store, entities=[Club], system=app).start()
    )
    bank.sim.skew("app", drift=0.04)
    club = DurableEngine(store, system=bank.caller).ref(Club, "ada")
    await club.ask(Club.plan({"cron": "*/5 * * * * *"}), timeout=60)
    await asyncio.sleep(60)
    assert {run.second % 5 for run in await club.ask(Club.read())} == {0}


@pytest.mark.parametrize("end", ["delete", "replace", "drop"])
@simulated
async def test_the_row_of_its_time_ends_with_it(bank, end):
    await bank.host_all(Club)
    club = bank.ref(Club)
    await club.ask(Club.plan({"cron": "* * * * *"}))
    await asyncio.sleep(130)
    assert bank.count_rows(entity_layouts.CRON_TIMES) == 1
    if end == "drop":
        await drop_messages(bank.connect(), *ADA, [], ["meeting"])
    else:
        await club.ask(Club.close() if end == "delete" else Club.plan({"every": "1d"}))
    assert bank.count_rows(entity_layouts.CRON_TIMES) == 0


def load_key(reminder):
    head = EntityHead(*ADA, wake_at=reminder.due)
    rows = KeyRows(head, 1, [reminder], count(2).__next__, lambda: 7_000.0)
    work_queue.resume(rows)
    return rows


def test_a_load_gives_a_parked_reminder_the_time_behind_its_last_run():
    reminder = make_cron_reminder("meeting", 1, "0 * * * *", "UTC").start("x", 0, None, bytes(16))
    rows = load_key(replace(reminder, due=reminder.due + PARKED_S))
    assert rows.head.wake_at == 7_200
    assert ADA.cron_time(reminder) in rows.write().deletes


def test_a_host_without_the_time_zone_parks_the_reminder_for_another_host():
    new = make_cron_reminder("meeting", 1, "0 * * * *", "Asia/Tokyo")
    reminder = new.start("x", 0, None, bytes(16))
    rows = load_key(replace(reminder, seed=reminder.seed.replace(b"Tokyo", b"Other")))
    work_queue.end_work(rows, work_queue.find_due(rows))
    assert rows.reminders["x"].is_parked
    assert ADA.cron_time(reminder) in dict(rows.write().puts)
