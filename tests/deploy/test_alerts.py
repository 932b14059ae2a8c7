"""The alert rules fire when they should, and use the metrics that real commands have."""

import asyncio
import json
import re
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from holon_actors.durable import DurableEngine
from tests.deploy.deployed import REPOSITORY
from tests.deploy.probing import running
from tests.deploy.test_grafana import start_commands
from tests.support import web
from tests.support.services.prometheus import prometheus_program
from tests.support.services.redis import RedisServer
from tests.support.services.server import ServiceMissing, skip_or_fail

FILE = REPOSITORY / "docs/deploy/alerts.yaml"
RULES = {each["alert"]: each for each in yaml.safe_load(FILE.read_text())["groups"][0]["rules"]}

CALLS = 'holon_flow_calls_total{flow="pay",code="%s"}'
FINISHED = 'holon_durable_jobs_finished_total{flow="pay",status="%s"}'
ENGINE = 'holon_engine_%s{instance="a"}'
ROOM = 'holon_%s{name="Room"}'
# By alert: series with a value each minute, on a good day and on a bad one. Then the labels and
# the summary of the alert after 20 minutes of the bad one.
DAYS = {
    "HolonHighErrorRate": (
        {CALLS % "ok": "0+90x20", CALLS % "failed": "0+1x20", CALLS % "rejected": "0+90x20"},
        {CALLS % "ok": "0+90x20", CALLS % "failed": "0+5x20", CALLS % "timed-out": "0+5x20"},
        {"flow": "pay"},
        "10% of the calls of pay fail",
    ),
    "HolonJobsFailing": (
        {FINISHED % "done": "0x20", FINISHED % "failed": "7x20", FINISHED % "rejected": "0+9x20"},
        {FINISHED % "done": "0+3x20", FINISHED % "failed": "0+1x20"},
        {"flow": "pay"},
        "25% of the jobs of pay fail",
    ),
    "HolonCallsOverloaded": (
        {CALLS % "overloaded": "0x15 9x5"},
        {CALLS % "overloaded": "0+9x20"},
        {"flow": "pay"},
        "Calls of pay are rejected because the server is full",
    ),
    "HolonEngineSaturated": (
        {ENGINE % "slots": "8x20", ENGINE % "running": "8x20", ENGINE % "queued": "5 5 0 " * 7},
        {ENGINE % "slots": "8x20", ENGINE % "running": "8x20", ENGINE % "queued": "5x20"},
        {"instance": "a"},
        "Work keeps waiting for a slot on a",
    ),
    "HolonJobsPaused": (
        {'holon_durable_jobs{flow="pay",status="waiting"}': "3x20"},
        {f'holon_durable_jobs{{flow="pay",status="paused",instance="{i}"}}': "3x20" for i in "ab"},
        {"flow": "pay"},
        "3 job(s) of pay are paused",
    ),
    "HolonQueueOld": (
        {'holon_durable_oldest_due_seconds{flow="pay"}': "200x20"},
        {'holon_durable_oldest_due_seconds{flow="pay"}': "0+60x20"},
        {"flow": "pay"},
        "A job of pay has waited for 20m 0s",
    ),
    "HolonStoreUnavailable": (
        {'holon_durable_store_unavailable{instance="a"}': "0x19 1"},
        {'holon_durable_store_unavailable{instance="a"}': "1x20"},
        {"instance": "a"},
        "a cannot use its store",
    ),
    "HolonEntityDeadLetters": (
        {"holon_entity_dead_letters_stored": "2x10 0x10"},
        {f'holon_entity_dead_letters_stored{{instance="{i}"}}': "0x10 2x10" for i in "ab"},
        {},
        "Stored actors have 2 dead letter(s)",
    ),
    "HolonConsumerDeadLetters": (
        {'holon_consumer_messages_total{source="in",outcome="failed"}': "0+1x20"},
        {'holon_consumer_messages_total{source="in",outcome="dead"}': "0x15 1x5"},
        {"source": "in"},
        "Messages of in have become dead letters",
    ),
    "HolonHostFenced": (
        {ROOM % "keyed_fences_total": "1x20"},
        {ROOM % "keyed_fences_total": "0x15 1x5"},
        {"name": "Room"},
        "A host of Room has been fenced, and has killed its actors",
    ),
    "HolonHostTakenOver": (
        {'holon_stored_takeovers_total{cause="silent",instance="a"}': "3x20"},
        {
            f'holon_stored_takeovers_total{{cause="silent",instance="{i}"}}': "0x15 1x5"
            for i in "ab"
        },
        {"cause": "silent"},
        "A host of stored actors has been taken over: silent",
    ),
    "HolonHostHasNoLease": (
        {ROOM % "keyed_lease_missing": "0x19 1"},
        {f'holon_keyed_lease_missing{{name="Room",instance="{i}"}}': "1x20" for i in "ab"},
        {"name": "Room"},
        "2 host(s) of Room have no lease",
    ),
    "HolonNameHasNoHost": (
        {
            'holon_keyed_lease_missing{name="Room",instance="a"}': "0x10 stale",
            'holon_keyed_lease_missing{name="Room",instance="b"}': "_x11 1 0x8",
        },
        {f'holon_keyed_lease_missing{{name="Room",instance="{i}"}}': "0x10 stale" for i in "ab"},
        {"name": "Room"},
        "No host serves the keys of Room",
    ),
    "HolonKeyedMessagesWait": (
        {ROOM % "keyed_waiting_seconds": "0.02x18 9 9"},
        {ROOM % "keyed_waiting_seconds": "0x10 4x10"},
        {"name": "Room"},
        "Messages to Room keep waiting for a host or an actor",
    ),
    "HolonStateUnsaved": (
        {ROOM % "stored_unsaved_seconds": "0.5x20"},
        {ROOM % "stored_unsaved_seconds": "0+60x20"},
        {"name": "Room"},
        "A key of Room has been unsaved for 20m 0s",
    ),
    "HolonStateConflicts": (
        {ROOM % "stored_conflicts_total": "3x20"},
        {ROOM % "stored_conflicts_total": "0x15 1x5"},
        {"name": "Room"},
        "Keys of Room have dropped changes, as another writer came first",
    ),
    "HolonRemindersOverdue": (
        {ROOM % "stored_reminder_delay_seconds": "1x17 300 200 100"},
        {ROOM % "stored_reminder_delay_seconds": "0+60x20"},
        {"name": "Room"},
        "A reminder of Room is overdue by 20m 0s",
    ),
    "HolonRemindersFailing": (
        {'holon_stored_reminders_total{name="Room",outcome="failed"}': "3x20"},
        {'holon_stored_reminders_total{name="Room",outcome="failed"}': "0+1x20"},
        {"name": "Room"},
        "A reminder of Room has failed, and holds back its key's work",
    ),
    "HolonJobsHaveNoWorker": (
        {"holon_jobs_under_way": "2x10 0x10", "holon_workers": "3x10 0x10"},
        {"holon_jobs_under_way": "2x20", "holon_workers": "3x10 0x10"},
        {},
        "2 job(s) wait, as the coordinator has no worker",
    ),
    "HolonReminderDeadLetters": (
        {'holon_stored_reminders_total{name="Room",outcome="handled"}': "0+1x20"},
        {'holon_stored_reminders_total{name="Room",outcome="dead-letter"}': "0x15 1x5"},
        {"name": "Room"},
        "Reminders of Room have become dead letters",
    ),
    "HolonStoredMessagesWait": (
        {ROOM % "stored_message_age_seconds": "0x17 300 200 100"},
        {ROOM % "stored_message_age_seconds": "0+60x20"},
        {"name": "Room"},
        "A message to Room has waited for 20m 0s",
    ),
    "HolonStoredMessageDeadLetters": (
        {'holon_stored_messages_total{name="Room",outcome="failed"}': "0+1x20"},
        {'holon_stored_messages_total{name="Room",outcome="dead-letter"}': "0x15 1x5"},
        {"name": "Room"},
        "Messages to Room have become dead letters",
    ),
    "HolonTableFillWaits": (
        {ROOM % "stored_fill_waiting_seconds": "0x10 0+60x9"},
        {ROOM % "stored_fill_waiting_seconds": "0+60x20"},
        {"name": "Room"},
        "The fill of the table of Room has waited for 20m 0s",
    ),
    "HolonRaftHasNoLeader": (
        {
            'holon_raft_leads{group="kv",instance="a"}': "1x10 0x10",
            'holon_raft_leads{group="kv",instance="b"}': "0x12 1x8",
        },
        {
            'holon_raft_leads{group="kv",instance="a"}': "1x10 stale",
            'holon_raft_leads{group="kv",instance="b"}': "0x20",
        },
        {"group": "kv"},
        "The Raft group kv has no leader",
    ),
    "HolonCoordinatorsHaveNoLeader": (
        {f'holon_coordinator_leads{{instance="{i}"}}': f"{i}x20" for i in (0, 1)},
        {f'holon_coordinator_leads{{instance="{i}"}}': "0x20" for i in (0, 1)},
        {},
        "No coordinator is the leader",
    ),
}


def day(name, series, alerts):
    return {
        "interval": "1m",
        "input_series": [{"series": s, "values": v.strip()} for s, v in series.items()],
        "alert_rule_test": [{"eval_time": "20m", "alertname": name, "exp_alerts": alerts}],
    }


@pytest.mark.services("prometheus")
def test_each_alert_fires_on_its_bad_day_and_not_on_its_good_one(tmp_path):
    try:
        promtool = prometheus_program("promtool")
    except ServiceMissing as error:
        skip_or_fail(error)
    tests = []
    for name, rule in RULES.items():
        good, bad, labels, summary = DAYS[name]
        alert = {
            "exp_labels": rule["labels"] | labels,
            "exp_annotations": rule["annotations"] | {"summary": summary},
        }
        tests += day(name, good, []), day(name, bad, [alert])
        if name == "HolonStoreUnavailable":  # A host of stored actors has a series for each name.
            series = 'holon_stored_store_unavailable{instance="a",name="%s"}'
            tests.append(day(name, {series % "Room": "1x20", series % "Cart": "1x20"}, [alert]))
    file = tmp_path / "days.yaml"
    file.write_text(json.dumps({"rule_files": [str(FILE)], "tests": tests}))
    done = subprocess.run(
        [promtool, "test", "rules", file], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def selectors():
    """Yield each metric of the rules, with the labels that they group by and with one value of
    each label that they select.
    """
    for rule in RULES.values():
        grouped = re.search(r"by \((.*?)\)", rule["expr"])
        labels = frozenset(grouped[1].split(", ") if grouped else ()) - {"job"}
        for name, label, values in re.findall(r'(holon_\w+)(?:\{(\w+)=~?"(.*?)")?', rule["expr"]):
            for value in values.split("|"):
                yield name, labels, (label, value) if label else None


def is_among(samples, name, labels, selected):
    return any(
        each.name == name
        and labels <= each.labels.keys()
        and (selected is None or selected in each.labels.items())
        for each in samples
    )


@pytest.mark.full
@pytest.mark.services("redis")
async def test_running_commands_have_every_series_that_the_rules_use(tmp_path):
    with ExitStack() as stack:
        redis = RedisServer(tmp_path)
        stack.callback(redis.stop)
        redis.start()
        said = start_commands(stack, tmp_path, redis.url)
        file, store = Path(__file__).with_name("paused_flows.py"), tmp_path / "paused.db"
        async with DurableEngine(store) as client:
            await client.submit("pauses")
        said["paused"] = stack.enter_context(running("worker", str(file), f"--store={store}")).said
        missing = set(selectors())
        with suppress(TimeoutError):
            async with asyncio.timeout(90):
                while missing:
                    for each in said.values():
                        _, text = await asyncio.to_thread(web.get, f"{each['health']}/metrics")
                        samples = [
                            s for f in text_string_to_metric_families(text) for s in f.samples
                        ]
                        missing = {wanted for wanted in missing if not is_among(samples, *wanted)}
                    await asyncio.sleep(0.5)
        assert not missing
