"""Formats the responses of a Raft group's member, which arrive as plain data, for `holon raft`."""

from typing import Any

from holon_actors.cli.output.reporting import shortened
from holon_actors.cli.output.terminal_text import visible

_TEXT_MAX = 100


def status_text(status: dict[str, Any]) -> str:
    """Return the state of one member as text."""
    facts = {
        "group": status["group"],
        "group id": status["group_id"],
        "member": status["node"],
        "role": status["role"],
        "leader": status["leader"] or "unknown",
        "term": status["term"],
        "committed": status["commit_index"],
        "applied": status["applied_index"],
        "durable": status["durable_index"],
        "log": f"{status['first_index']} to {status['last_index']}",
        "snapshot": status["snapshot_index"],
        "sessions": status["sessions"],
        "waiting": status["waiting"],
        "rejected messages": status["refused"],
        "stopped": status["stopped"],
    }
    non_empty = {name: value for name, value in facts.items() if value not in ("", 0)}
    return "\n".join(visible(f"{name:<16} {value}") for name, value in non_empty.items())


def member_rows(status: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the members as rows, as this member knows them. Only the leader knows the positions of
    the others.
    """
    return [
        {
            "member": member["name"],
            "address": member["address"],
            "voter": "yes" if member["voter"] else "no",
            "leader": "yes" if member["name"] == status["leader"] else "",
            "match index": "" if member["match"] < 0 else member["match"],
            "replication": member["state"],
        }
        for member in status["members"]
    ]


def log_rows(lines: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return log entries as rows."""
    return [
        {
            "index": line["index"],
            "term": line["term"],
            "kind": line["kind"],
            "bytes": line["size"],
            "content": shortened(line["text"], _TEXT_MAX),
        }
        for line in lines
    ]


def without_type(answer: dict[str, Any]) -> dict[str, Any]:
    """Return a response without the class names of Holon's own messages, recursively."""
    cleaned = {}
    for name, value in answer.items():
        if name == "type":
            continue
        if _is_list_of_objects(value):
            cleaned[name] = [without_type(entry) for entry in value]
        else:
            cleaned[name] = value
    return cleaned


def _is_list_of_objects(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(entry, dict) for entry in value)
