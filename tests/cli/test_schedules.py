"""`holon schedules`, on a real SQLite store."""

import json
from pathlib import Path

import pytest

from holon_actors import blocking, current_call, flow
from holon_actors.cli import stored_schedules
from holon_actors.cli.servers.durable_file import load_durable

STORE = ("--store", "jobs.db")
SHOP = """
from holon_actors import current_call, flow
from holon_actors.durable import Schedule

@flow
def report(customer: int, title: str = "") -> list[object]:
    return [customer, title, current_call().job_key]

@flow
def other() -> None: ...

yearly = Schedule("report", cron="0 0 1 1 *", input={"customer": 1}, name="yearly")
"""


@flow
def report(customer: int, title: str = "") -> list[object]:
    return [customer, title, current_call().job_key]


@pytest.mark.system
@pytest.mark.parametrize("target", ["report", "shop.py:report"])
def test_a_schedule_is_put_fired_and_deleted(holon, write, target):
    write("shop.py", SHOP)
    options = "--every 20ms --input customer=17 --input title=007 --key k --tag a --tag b"
    put = holon("schedules", "put", "often", target, *options.split(), *STORE)
    assert put.out.startswith("stored often, next due at ")
    assert "no running engine has the flow 'report'" in put.err
    with blocking.DurableEngine("jobs.db", [report]) as engine:
        while (last := engine.schedules()[0].last_job) is None:
            pass
        assert engine.job(last).result() == [17, "007", "k"]
        assert engine.describe(last).info.tags == ("a", "b")
    assert holon("schedules", "delete", "often", *STORE).out == "deleted often\n"
    again = holon("schedules", "delete", "often", "--json", *STORE)
    assert (again.code, json.loads(again.out)) == (3, {"name": "often", "deleted": False})


def test_schedules_are_listed_in_pages_and_as_text(holon, monkeypatch):
    def names(*words):
        return [each["name"] for each in json.loads(holon(*words, "--json", *STORE).out)]

    monkeypatch.setattr(stored_schedules, "_PAGE", 2)
    odd = "c[bold]\x1b[2J"
    for name in ("a", "b1", "b2", "b3", odd):
        assert "\x1b" not in holon("schedules", "put", name, "f", "--every", "1d", *STORE).out
    assert names("schedules") == names("jobs", "schedules") == ["a", "b1", "b2", "b3", odd]
    assert names("schedules", "list", "b", "--after", "b1", "--limit", 1) == ["b2"]
    listed = holon("jobs", "schedules", *STORE).out
    assert "c[bold]\\x1b[2J" in listed
    assert "stored" in listed


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("put a f", "either --cron or --every"),
        ("put a f --cron daily", "number of fields"),
        ("put a f --every 1s --tz Mars", "time zone"),
        ("put a --every 1s", "put NAME FLOW"),
        ("put a shop.py:report --every 1s --input customer=x", "customer"),
        ("put a shop.py:report --every 1s", "customer"),
        ("delete a --every 1s", "--every is an option of `holon schedules put NAME FLOW`"),
        ("delete a", "there is no store"),
        ("remove a", "unknown verb"),
    ],
)
def test_invalid_input_gets_one_error_and_creates_no_store(holon, write, words, error):
    write("shop.py", SHOP)
    ended = holon("schedules", *words.split(), *STORE)
    assert (ended.code, error in ended.err, Path("jobs.db").exists()) == (2, True, False)


@pytest.mark.slow
def test_a_file_may_declare_a_schedule_with_the_name_of_its_flow(holon, write):
    write("shop.py", SHOP)
    assert "schedule yearly: report" in holon("inspect", "shop.py").out
    assert [len(load_durable(f"shop.py:{name}").schedules) for name in ("report", "other")] == [
        1,
        0,
    ]
    holon("submit", "other", *STORE)
    assert holon("jobs", "check", "shop.py", *STORE).code == 0
