"""Formats the entities of a store for `holon entities`.

A function that ends in `_text` returns what people read, and one in `_data` the form for `--json`.

Here an *entity* is any stored actor, and a *host* is a process that runs those. A *reminder* is a
stored timer.
"""

from collections.abc import Sequence
from typing import Any

from holon_actors.cli.output.job_views import time_text
from holon_actors.cli.output.reporting import counted, shortened
from holon_actors.cli.output.table import table_text
from holon_actors.cli.output.terminal_text import json_line, visible
from holon_actors.durable import admin
from holon_actors.jobs import JobInfo
from holon_actors.stored.queries.entity_queries import ReminderInfo
from holon_actors.stored.queries.entries import EntryInfo
from holon_actors.stored.queries.key_calls import WaitingCall
from holon_actors.typed_values.json_walker import values_by_field

_MESSAGE_CHARS = 200
_PROBLEMS_MAX = 100
_NOUNS = {"reply": "stored result", "then": "expected job update"}


def types_text(types: Sequence[admin.TypeInfo], width: int | None) -> str:
    """Return a table of types."""
    rows = [
        {
            "type": info.type,
            "keys": info.count,
            "waiting messages": info.waiting,
            "hosts": ", ".join(map(_host_text, info.hosts)) or None,
        }
        for info in types
    ]
    return table_text(rows, of="stored actors", width=width)


def _host_text(host: admin.HostSummary) -> str:
    notes = [] if host.version is None else [f"version {host.version}"]
    if host.status in ("draining", "expired"):
        notes.append(host.status)
    text = f"{host.engine or host.system} at {host.endpoint}"
    return f"{text} ({', '.join(notes)})" if notes else text


def list_text(entities: Sequence[admin.EntityInfo], width: int | None) -> str:
    """Return a table of entities."""
    rows = []
    for entity in entities:
        row = {
            "key": entity.key,
            "version": entity.version or None,
            "events": entity.events,
            "next due": None if entity.wake_at is None else time_text(entity.wake_at),
        }
        if entity.error:
            row["error"] = shortened(entity.error)
        rows.append(row)
    return table_text(rows, of="keys", width=width)


def list_data(entities: Sequence[admin.EntityInfo]) -> list[dict[str, Any]]:
    """Return some entities. Scripts may read `owner`, which no key has."""
    return [values_by_field(entity) | {"owner": None} for entity in entities]


def details_data(entity: admin.EntityDetails) -> dict[str, Any]:
    """Return an entity with its messages in the form that `holon entities ask` takes."""
    data: dict[str, Any] = values_by_field(entity) | {"owner": None}  # See `list_data`.
    data["dicts"] = {field: link.size for field, link in entity.dicts.items()}
    data["reminders"] = [
        values_by_field(reminder) | {"message": reminder.message.json}
        for reminder in entity.reminders
    ]
    data["calls"] = [*map(values_by_field, entity.calls)]
    data["messages"] = []
    for waiting in entity.messages:
        sender = None if waiting.sender is None else waiting.sender._asdict()
        data["messages"].append(
            values_by_field(waiting) | {"sender": sender, "message": waiting.message.json}
        )
    return data


def details_text(entity: admin.EntityDetails, jobs: Sequence[JobInfo], width: int | None) -> str:
    """Return what is known of an entity, which has submitted `jobs`."""
    failure = entity.failure
    failure_text = None
    if failure is not None:
        failure_text = (
            f"attempt {failure.attempts} of a {failure.kind}, retried at"
            f" {time_text(failure.retry_at)}: {failure.error}"
        )
    unerased_text = None
    no_state_text = "(none is stored)"
    if entity.unerased_events or entity.unerased_entries:
        no_state_text = "(deleted)"
        unerased_text = (
            f"{entity.unerased_events:,} events and {entity.unerased_entries:,} entries, which a"
            " running host removes"
        )
    sizes = [f"{link.size:,} in {field}" for field, link in entity.dicts.items()]
    values = {
        "type": entity.type,
        "key": entity.key,
        "version": entity.version or None,
        "state": json_line(entity.state) if entity.version else no_state_text,
        "entries": ", ".join(sizes) or None,
        "unerased": unerased_text,
        "events": f"up to number {entity.events}" if entity.events else 0,
        "waiting": entity.waiting or None,
        "job calls": entity.waiting_calls or None,
        "failure": failure_text,
    }
    lines = [visible(f"{name:<10} {value}") for name, value in values.items() if value is not None]
    has_cron = any(reminder.cron for reminder in entity.reminders)
    reminders = [_reminder_row(reminder, has_cron=has_cron) for reminder in entity.reminders]
    messages = [
        {
            "id": waiting.id,
            "waiting message": shortened(json_line(waiting.message.json), _MESSAGE_CHARS),
            "sent": time_text(waiting.sent_at),
            "sender": waiting.sender and f"{waiting.sender.type} {waiting.sender.key!r}",
        }
        for waiting in entity.messages
    ]
    lines.append(table_text(reminders, of="reminders", width=width))
    if messages:
        lines.append(table_text(messages, width=width, whole=["id"]))
    if entity.calls:
        lines.append(table_text([*map(_call_row, entity.calls)], width=width, whole=["job"]))
    if jobs:
        lines.append(table_text([*map(_job_row, jobs)], width=width, whole=["job"]))
    return "\n".join(lines)


def _reminder_row(reminder: ReminderInfo, *, has_cron: bool) -> dict[str, Any]:
    row = {"reminder": reminder.name, "due": time_text(reminder.due), "every s": reminder.every}
    if has_cron:
        row["cron"] = None if reminder.cron is None else f"{reminder.cron} ({reminder.tz})"
    return row | {"message": shortened(json_line(reminder.message.json), _MESSAGE_CHARS)}


def _call_row(call: WaitingCall) -> dict[str, Any]:
    kind = call.kind if call.event is None else f"{call.kind} {call.event!r}"
    return {"waiting call": kind, "job": call.job, "made": time_text(call.made_at)}


def _job_row(job: JobInfo) -> dict[str, Any]:
    row = {"job": job.id, "flow": job.flow, "status": job.status}
    return row | {"submitted": time_text(job.accepted_at), "error": shortened(job.error) or None}


def dropped_data(dropped: Sequence[admin.Dropped]) -> dict[str, Any]:
    """Return dropped messages in the form that `holon entities ask` takes."""
    return {
        "dropped": [values_by_field(entry) | {"message": entry.message.json} for entry in dropped]
    }


def dropped_text(dropped: Sequence[admin.Dropped]) -> str:
    """Return what was dropped, with the ids of the dead letters."""
    lines = []
    for entry in dropped:
        name = entry.id if entry.kind == "message" else repr(entry.id)
        message = shortened(json_line(entry.message.json), _MESSAGE_CHARS)
        lines += [f"dropped {entry.kind} {name}: {message}", f"  dead letter: {entry.dead_letter}"]
        if entry.next_due is not None:
            lines.append(f"  next due: {time_text(entry.next_due)}")
    return "\n".join(map(visible, lines))


def entries_text(entries: Sequence[EntryInfo]) -> str:
    """Return a line with the number, the key and the value of each entry."""
    lines = [
        f"{entry.number}  {json_line(entry.key)}: {json_line(entry.value)}" for entry in entries
    ]
    return "\n".join(map(visible, lines)) or "(no entries)"


def event_line(event: admin.Event) -> str:
    """Return the number, the class and the value of an event."""
    kind = "" if event.type is None else f"{event.type} "
    return visible(f"{event.number}  {kind}{json_line(event.value)}")


def check_text(report: admin.StateReport) -> str:
    """Return a line for each problem and each warning, and a summary."""
    # Problems of whole types come first, then those of messages and reminders, then those of
    # states.
    problems = sorted(
        report.problems, key=lambda problem: (problem.key is not None, problem.id is None)
    )
    lines = [visible(_problem_text(problem)) for problem in problems[:_PROBLEMS_MAX]]
    if len(problems) > _PROBLEMS_MAX:
        lines.append(f"({len(problems) - _PROBLEMS_MAX} more: --json shows all)")
    lines += [visible(f"warning: {_problem_text(warning)}") for warning in report.warnings]
    verdict = counted(len(problems), "problem") if problems else "no problems"
    if report.warnings:
        verdict += f", {counted(len(report.warnings), 'warning')}"
    return "\n".join([*lines, f"checked {counted(report.checked, 'stored actor')}: {verdict}"])


def _problem_text(problem: admin.StateProblem) -> str:
    if problem.reason == "table-refused":
        return f"{problem.type}: {problem.reason}: {problem.detail}"
    if problem.key is None:
        return f"{problem.type} ({problem.count} stored): {problem.reason}: {problem.detail}"
    if problem.id is not None:
        noun = problem.reason.removeprefix("unreadable-")
        unread = counted(problem.count, _NOUNS.get(noun, noun))
        of_class = "" if problem.message_type is None else f" of class {problem.message_type}"
        first = f"{problem.id!r} of {problem.key!r}"
        if problem.count != 1:
            first = f"first: {first}"
        return f"{problem.type}, {unread}{of_class} ({first}): unreadable: {problem.detail}"
    field = "" if problem.field is None else f", field {problem.field!r}"
    return f"{problem.type} {problem.key!r}{field}: {problem.reason}: {problem.detail}"
