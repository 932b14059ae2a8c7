"""The attributes and classes of errors that code decides by, so that messages can be reworded."""

from __future__ import annotations

from enum import Enum

import click
import pytest
from holon_transports import CodecError, EndpointRefused
from holon_transports.codec.registry import REGISTRY
from holon_transports.codec.stored import Extensions, decode, encode
from holon_transports.errors import UnknownEnumMember

from holon_actors import FlowInputError, HolonError, flow, flows
from holon_actors.actors.remote.error_codec import describe, rebuild
from holon_actors.cli.cluster_client import failure_of
from holon_actors.cli.options.cluster import naming_key_options
from holon_actors.cli.output.reporting import report
from holon_actors.cli.settings import Settings
from holon_actors.distributed import PoisonTask
from holon_actors.flows.signatures.schema import coerce_input
from holon_actors.util.failed_task import FailedTask, set_failed_task


class Shade(Enum):
    DARK = 1


@flow
def add(a: int, b: int) -> int:
    return a + b


@pytest.mark.parametrize(
    ("target", "value", "kind"),
    [
        (add, {"a": 1}, "missing"),
        (add, {"a": 1, "b": "x"}, "invalid"),
        (flows.map(add), [{"a": 1}], "missing"),
    ],
)
def test_an_input_error_has_a_kind_also_on_another_node(target, value, kind) -> None:
    with pytest.raises(FlowInputError) as raised:
        coerce_input(target, value)
    assert raised.value.kind == kind
    assert rebuild(describe(raised.value)).kind == kind


def test_the_options_for_keys_are_suggested_by_the_kind_of_the_error() -> None:
    endpoint = "tcp://127.0.0.1:1"
    with pytest.raises(click.UsageError, match="--security"), naming_key_options():
        raise EndpointRefused(endpoint, "any wording", kind="unprotected")
    with pytest.raises(EndpointRefused), naming_key_options():
        raise EndpointRefused(endpoint, "insecure")


def test_a_removed_member_of_an_enum_has_its_own_error_that_is_sent_as_a_codec_error() -> None:
    REGISTRY.add_hinted(Shade)
    data = encode(Shade.DARK, Extensions(), 1000).replace(b"DARK", b"GONE")
    with pytest.raises(UnknownEnumMember) as raised:
        decode(data, Extensions())
    assert describe(raised.value)[:2] == describe(CodecError(""))[:2]
    assert rebuild(describe(raised.value)).reason == raised.value.reason


@pytest.mark.parametrize(
    ("cls", "line"),
    [
        (ValueError, "flow 'add' failed at task 3 on worker w1: ValueError: no"),
        (HolonError, "no (task 3 of flow 'add', on worker w1)"),
        (PoisonTask, "no"),
    ],
)
def test_a_failed_task_is_reported_whatever_notes_its_error_has(cls, line, capsys) -> None:
    error = cls("no")
    set_failed_task(error, FailedTask(3, "add", "w1"))
    error.add_note("task 9 of flow 'other'")
    report(failure_of("add", error), Settings())
    assert capsys.readouterr().err == f"error: {line}\n"
