"""SCRAM over TLS and ACLs, with a real broker."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest
from aiokafka.protocol.admin import CreateAclsRequest

from holon_actors import ConfigError, flow
from holon_actors.integrations.kafka import KafkaDeadLetters, KafkaRunner
from tests.integrations.kafka import tokens
from tests.integrations.kafka.conftest import Topics
from tests.mesh.processes import started
from tests.support.services.kafka import PASSWORD, USER, KafkaBroker
from tests.support.waiting import until

pytestmark = [pytest.mark.timeout(300), pytest.mark.full]  # the first test waits for the broker
KINDS = {"topic": 2, "group": 3, "transactional id": 5}  # Kafka's codes
OPERATIONS = {"Read": 3, "Write": 4, "Create": 5, "Delete": 6, "Describe": 8}
LITERAL, PREFIXED, ALLOW = 3, 4, 3
Acl = tuple[str, str, str]  # the operation, the kind of resource, and its name


@pytest.fixture
def topics(broker: KafkaBroker) -> Topics:
    return Topics(broker.address)


def login(broker: KafkaBroker, password: str = PASSWORD) -> dict[str, str]:
    return {
        "security_protocol": "SASL_SSL",
        "sasl_mechanism": "SCRAM-SHA-512",
        "sasl_plain_username": USER,
        "sasl_plain_password": password,
        "ssl_cafile": broker.cafile,
    }


async def grant(topics: Topics, *acls: Acl) -> None:
    async with topics.admin() as admin:
        for operation, kind, name in acls:
            pattern = PREFIXED if name.endswith(".") else LITERAL
            who = f"User:{USER}", "*"
            asked = CreateAclsRequest(
                KINDS[kind], name, pattern, *who, OPERATIONS[operation], ALLOW
            )
            assert (await admin._send_request(asked)).creation_responses[0][0] == 0
    await topics.new(1)  # the broker learns of changes in their order


class Shop:
    """Topics, and a runner that logs in. `acls` has those that the manual lists."""

    def __init__(self, broker: KafkaBroker, source: str, output: str) -> None:
        self.broker, self.source, self.output = broker, source, output
        self.ran: list[int] = []
        retry = f"{source}.{source}.retry"
        self.acls = {
            "source": ("Read", "topic", source),
            "retry": ("Read", "topic", retry),
            "create": ("Create", "topic", retry),
            "group": ("Read", "group", source),
            "output": ("Write", "topic", output),
            "id": ("Write", "transactional id", f"{source}."),
        }

    def without(self, *names: str) -> list[Acl]:
        seen = [("Describe", "topic", name) for name in (self.source, self.output)]
        return [*(acl for name, acl in self.acls.items() if name not in names), *seen]

    def runner(self, **options: Any) -> KafkaRunner:
        @flow(idempotent=False)
        async def note(x: int) -> int:
            self.ran.append(x)
            return x

        place = {"topic": self.source, "group": self.source, "output": self.output}
        known = {"bootstrap": self.broker.tls_address, "client": login(self.broker), **place}
        return KafkaRunner(flow=note, **known | options)


@pytest.fixture
async def shop(broker: KafkaBroker, topics: Topics) -> Shop:
    found = Shop(broker, await topics.new(1), await topics.new(1))
    await topics.fill(found.source, b"1")
    return found


async def test_a_wrong_password_is_named(shop: Shop) -> None:
    with pytest.raises(ConfigError, match="rejected the login"):
        async with shop.runner(client=login(shop.broker, "wrong")):
            pass


async def test_the_commands_log_in_with_a_file_of_settings(shop: Shop, tmp_path: Path) -> None:
    settings = tmp_path / "login.toml"
    settings.write_text("".join(f'{n} = "{text}"\n' for n, text in login(shop.broker).items()))
    place = ["--kafka", shop.broker.tls_address, "--topic=any", "--group=g", "--dlq=any.dlq"]
    for command in (["dlq", "list"], ["consume", f"{Path(__file__).parent}/member.py:double"]):
        process = await started(*command, *place, f"--kafka-client={settings}")
        _, errors = await process.communicate()
        assert re.search(rb"no topic 'any(\.dlq)?', or none that the user may", errors), errors


@pytest.mark.parametrize(
    ("missing", "text"),
    [
        ("create", r"\.retry.*needs Create"),
        ("group", "needs Read on the group 'topic-"),
        ("id", r"needs Write on the transactional id 'topic-\w+\.topic-.*\.0'"),
    ],
)
async def test_an_acl_without_which_a_runner_cannot_start_is_named(
    shop: Shop, topics: Topics, missing: str, text: str
) -> None:
    await grant(topics, *shop.without(missing))
    with pytest.raises(ConfigError, match=text):
        async with shop.runner(guarantee="exactly-once", dlq=shop.output):
            pass


@pytest.mark.parametrize(
    ("missing", "guarantee"),
    [("source", "at-least-once"), ("output", "at-least-once"), ("output", "exactly-once")],
)
async def test_a_runner_names_a_missing_acl_and_continues_once_it_is_granted(
    shop: Shop, topics: Topics, missing: str, guarantee: str
) -> None:
    await grant(topics, ("Write", "topic", "other"), *shop.without(missing))
    operation, _, name = shop.acls[missing]
    async with shop.runner(guarantee=guarantee) as found:
        needed = f"needs {operation} on the topic {name!r}"
        await until(lambda: needed in str(found.why_not_ready), within_s=60.0)
        await grant(topics, shop.acls[missing])
        await until(lambda: found.counts["done"] and found.ready, within_s=60.0)
    assert shop.ran == [1]
    assert [record.value for record in await topics.read(shop.output)] == [b"1"]


async def test_a_user_who_may_only_read_runs_a_consumer_without_a_dlq(
    shop: Shop, topics: Topics
) -> None:
    await grant(topics, shop.acls["source"], shop.acls["group"])
    async with shop.runner(output=None) as runner:
        await topics.until_committed(shop.source, shop.source, 1)
        assert runner.ready
    assert shop.ran == [1]


@pytest.mark.parametrize("guarantee", ["at-least-once", "exactly-once"])
async def test_each_row_of_the_manuals_acls_is_enough_for_its_task(
    shop: Shop, topics: Topics, guarantee: str, caplog: pytest.LogCaptureFixture
) -> None:
    name = shop.source
    dlq = await topics.new(1)
    retry = f"{name}.{name}.retry"
    await topics.fill(name, b"invalid")
    await grant(
        topics,
        *(shop.acls[row] for row in ("source", "group", "output", "retry", "create")),
        ("Write", "topic", dlq),
    )
    if guarantee == "exactly-once":
        await grant(topics, ("Write", "transactional id", f"{name}.{name}."))
    queue = KafkaDeadLetters(
        bootstrap=shop.broker.tls_address,
        topic=name,
        group=name,
        dlq=dlq,
        client=login(shop.broker),
    )
    async with shop.runner(guarantee=guarantee, dlq=dlq), queue:
        await topics.until_committed(name, name, 2)
        await grant(topics, ("Read", "topic", dlq))
        letters = await queue.read()
        await grant(topics, ("Write", "topic", retry))
        await queue.replay(letters)
        await topics.until_committed(retry, name, 1)
        await grant(topics, ("Delete", "topic", dlq), ("Delete", "topic", retry))
        await queue.drop(letters)
    assert [record.value for record in await topics.read(shop.output)] == [b"1"]
    assert await topics.read(retry) == []
    assert "denied" not in caplog.text


async def test_an_expired_token_is_named(shop: Shop) -> None:
    oauth = {"sasl_mechanism": "OAUTHBEARER", "sasl_oauth_token_provider": tokens.Tokens(-3600)}
    with pytest.raises(ConfigError, match=r"rejected the login.*expired"):
        async with shop.runner(client=login(shop.broker) | oauth):
            pass


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("Tokens", b"no topic 'any'"),
        ("valid", b"no topic 'any'"),
        ("typo", b"has no public name 'typo'"),
    ],
)
async def test_the_file_of_settings_names_a_token_provider(
    shop: Shop, tmp_path: Path, name: str, text: bytes
) -> None:
    oauth = {
        "sasl_mechanism": "OAUTHBEARER",
        "sasl_oauth_token_provider": f"{tokens.__file__}:{name}",
    }
    settings = tmp_path / "login.json"
    settings.write_text(json.dumps(login(shop.broker) | oauth))
    place = [
        "--kafka",
        shop.broker.tls_address,
        "--topic=first",
        "--topic=any",
        "--group=g",
        "--dlq=any",
    ]
    process = await started("dlq", "list", *place, f"--kafka-client={settings}")
    _, errors = await process.communicate()
    assert text in errors
    assert b"--topic takes one name, so only 'any' is used" in errors
