"""Holon's own errors and values keep the names under which releases have sent and stored them."""

from __future__ import annotations

import importlib
import re
from pathlib import Path

import pytest
from holon_transports.codec import wire_name
from holon_transports.codec.classes.shapes import is_serializable
from holon_transports.codec.registry import REGISTRY, Registry

import holon_actors
from holon_actors import ConfigError, EngineClosed, GroupJoined, HolonError, Ok
from holon_actors.actors.remote.error_codec import describe, rebuild
from holon_actors.util.wire_names import stable_name

ROOT = Path(__file__).parents[1]


def released(kind):
    """Return the class name for each released wire name of a kind."""
    lines = Path(__file__).with_name("wire_names.txt").read_text().splitlines()
    rows = [line.split() for line in lines]
    return {row[1]: row[-1].rpartition(".")[2] for row in rows if row[0] == kind}


@pytest.fixture(scope="module")
def classes():
    """All classes of the modules that define errors or messages."""
    found = set()
    for package in (ROOT / "holon_actors", ROOT / "transports" / "holon_transports"):
        for path in package.rglob("*.py"):
            if re.search(r"wire_named|message\(|\n *class .*Error\)", path.read_text()):
                name = ".".join(path.relative_to(package.parent).with_suffix("").parts)
                values = vars(importlib.import_module(name.removesuffix(".__init__"))).values()
                found |= {value for value in values if issubclass(type(value), type)}
    return [cls for cls in found if cls.__module__.startswith("holon_")]


def has_fixed_name(cls):
    module = cls.__module__
    cls.__module__ = "moved"
    try:
        return not stable_name(cls).startswith("moved.")
    finally:
        cls.__module__ = module


@pytest.mark.slow
@pytest.mark.usefixtures("classes")
def test_every_error_that_a_release_has_sent_arrives_as_its_class():
    expected = released("error")
    arrived = {name: type(rebuild([name, name, "", [], {}, ""])).__name__ for name in expected}
    assert arrived == expected


@pytest.mark.slow
def test_every_value_that_a_release_has_sent_is_found_once_its_class_is_allowed(classes):
    registry = Registry()
    for cls in classes:
        if is_serializable(cls) and (wire_name(cls) or has_fixed_name(cls)):
            # `add` would mark the class as a message, for all later tests.
            registry._put(wire_name(cls) or stable_name(cls), cls)
            registry._aliases |= dict.fromkeys(vars(cls).get("__wire_aliases__", ()), cls)
    expected = released("value")
    assert {name: getattr(registry.find(name), "__name__", None) for name in expected} == expected


def test_every_error_of_holon_has_a_fixed_name_of_its_own(classes):
    errors = [cls for cls in classes if issubclass(cls, HolonError)]
    assert [cls for cls in errors if not has_fixed_name(cls)] == []
    assert len({stable_name(cls) for cls in errors}) == len(errors)


def test_no_message_of_holon_takes_its_name_from_its_module():
    sources = [*(ROOT / "holon_actors").rglob("*.py"), *(ROOT / "transports").rglob("*.py")]
    assert [path for path in sources if "\n@message\n" in path.read_text()] == []


def test_every_public_class_that_users_can_send_has_a_fixed_name():
    values = [getattr(holon_actors, name) for name in holon_actors.__all__]
    sendable = [value for value in values if isinstance(value, type) and is_serializable(value)]
    assert Ok in sendable
    assert [cls for cls in sendable if not (wire_name(cls) or has_fixed_name(cls))] == []


def test_an_error_keeps_its_name_when_its_module_moves(monkeypatch):
    monkeypatch.setattr(EngineClosed, "__module__", "holon_actors.elsewhere")
    sent = describe(EngineClosed.__new__(EngineClosed))
    assert sent[:2] == ["holon_actors.runtime.errors.EngineClosed"] * 2
    assert type(rebuild(sent)) is EngineClosed


def test_a_subclass_of_a_user_does_not_take_the_name_of_its_base():
    class BadPrice(ConfigError):
        pass

    assert type(rebuild(describe(BadPrice("too low")))) is BadPrice
    assert type(rebuild(describe(ConfigError("too low")))) is ConfigError


def test_a_group_notice_is_sent_under_the_name_that_all_releases_read():
    assert REGISTRY.name_of(GroupJoined) == "holon_actors.actors.groups.GroupJoined"
    assert REGISTRY.find("holon.GroupJoined") is GroupJoined
