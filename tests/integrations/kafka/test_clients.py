"""What a runner says of a broker with which it cannot agree on TLS."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aiokafka import conn
from aiokafka.errors import KafkaConnectionError

from holon_actors import ConfigError
from holon_actors.integrations.kafka import KafkaRunner
from holon_actors.integrations.kafka.clients import checked_settings, explained
from holon_actors.integrations.kafka.topics import consumer_defaults, revoke_s
from tests.integrations.grpc.certificates import make_certificates


@pytest.fixture
async def address(tmp_path: Path) -> AsyncIterator[str]:
    """A server with a certificate of an authority that the machine does not know."""
    make_certificates(tmp_path)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    loop = asyncio.get_running_loop()
    async with await loop.create_server(asyncio.Protocol, "127.0.0.1", 0, ssl=context) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        # The handshakes that have failed have a task each.
        if others := asyncio.all_tasks() - {asyncio.current_task()}:
            await asyncio.wait(others)


async def test_a_broker_whose_certificate_is_not_trusted_is_named_and_not_waited_for(
    address: str,
) -> None:
    place = {"bootstrap": address, "topic": "in", "group": "group"}
    with pytest.raises(ConfigError, match=r"is not trusted.*ssl_cafile"):
        async with KafkaRunner(flow=str, client={"security_protocol": "SSL"}, **place):
            pass


@pytest.mark.parametrize(
    ("reason", "is_refusal"),
    [
        ("SSLV3_ALERT_BAD_CERTIFICATE", True),
        ("TLSV13_ALERT_CERTIFICATE_REQUIRED", True),
        ("TLSV1_ALERT_UNKNOWN_CA", True),
        ("UNEXPECTED_EOF_WHILE_READING", False),
    ],
)
async def test_a_broker_that_refuses_the_certificate_of_the_client_is_not_one_that_is_away(
    reason: str, is_refusal: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def create_conn(*_: Any, **__: Any) -> None:
        alert = ssl.SSLError(1, reason)
        alert.reason = reason
        raise KafkaConnectionError("closed") from alert

    monkeypatch.setattr(conn, "create_conn", create_conn)
    settings = checked_settings("127.0.0.1:1", {"security_protocol": "SSL"})
    error = await explained(KafkaConnectionError("unable to bootstrap"), settings)
    assert ("client certificate" in str(error)) is is_refusal
    assert isinstance(error, ConfigError) is is_refusal


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("group_id", "other"),
        ("bootstrap_servers", "127.0.0.1:2"),
        ("topics", ["other"]),
        ("transactional_id", "mine"),
        ("enable_auto_commit", True),
        ("auto_commit_interval_ms", 100),
        ("enable_idempotence", False),
        ("auto_offset_reset", "newest"),
        ("isolation_level", "serializable"),
        ("max_poll_records", 0),
    ],
)
def test_a_setting_that_a_runner_cannot_follow_is_rejected(name: str, value: Any) -> None:
    place = {"bootstrap": "127.0.0.1:1", "topic": "in", "group": "g", "output": "out"}
    with pytest.raises(ConfigError, match=name):
        KafkaRunner(flow=abs, guarantee="exactly-once", client={name: value}, **place)


@pytest.mark.parametrize("grace_s", [6.0, 35.0, 3_605.0])
def test_by_default_the_group_waits_for_flows_of_any_time_limit(grace_s: float) -> None:
    defaults = consumer_defaults({}, grace_s)
    assert revoke_s({}, grace_s) == grace_s
    assert 1000 * grace_s + 3_000 < defaults["rebalance_timeout_ms"]
    assert defaults["rebalance_timeout_ms"] < defaults["max_poll_interval_ms"]


def test_a_rebalance_timeout_that_cuts_flows_short_is_kept_and_warned_of(
    caplog: pytest.LogCaptureFixture,
) -> None:
    client = {"rebalance_timeout_ms": 25_000}
    KafkaRunner(bootstrap="127.0.0.1:1", topic="in", group="g", flow=abs, client=client)
    assert "leaves 15 s for flows" in caplog.text
    assert consumer_defaults(client, 35.0)["rebalance_timeout_ms"] == 25_000


@pytest.mark.parametrize("password", [{}, {"sasl_plain_password": 1234}])
def test_a_login_by_scram_without_a_password_as_text_is_named(password: dict[str, Any]) -> None:
    client = {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "SCRAM-SHA-512"}
    with pytest.raises(ConfigError, match="sasl_plain_password"):
        checked_settings("127.0.0.1:1", {**client, "sasl_plain_username": "shop", **password})


@pytest.mark.parametrize("address", ["127.0.0.1:abc", "127.0.0.1:70000", ""])
def test_an_address_that_is_malformed_is_named(address: str) -> None:
    with pytest.raises(ConfigError, match="expected HOST:PORT"):
        KafkaRunner(bootstrap=address, topic="t", group="g", flow=abs)


@pytest.mark.parametrize("address", ["localhost", "[::1]:9092", "127.0.0.1:1, 127.0.0.1:2"])
def test_an_address_may_lack_its_port_or_name_several_brokers(address: str) -> None:
    assert checked_settings(address, {})["bootstrap_servers"] == address
