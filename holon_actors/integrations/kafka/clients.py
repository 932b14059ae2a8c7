"""Creates, starts and stops the clients of aiokafka, and explains why one cannot connect.

A runner has three clients, which `Clients` keeps together: a consumer, a producer and an admin
client. The user gives one dict of settings, and each client takes those that it knows.

A *runner* is a `KafkaRunner`, which runs a flow on each record of a topic, as one *member* of a
consumer group.

This module also works around faults of aiokafka, and is the only one that uses its private names.
`tests/private_names/test_aiokafka.py` checks those.

`_belongs_to` looks at the frames of aiokafka's tasks, and is frozen: it gains no further rule. It
exists because aiokafka keeps no list of a client's tasks. After a stop that has failed, they would
reconnect for as long as the process lives.
"""

import asyncio
import logging
import ssl
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from functools import cache
from inspect import signature
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.integrations.consuming import serializers
from holon_actors.integrations.consuming.ending import end_tasks
from holon_actors.util.private_names import missing_private_name
from holon_actors.util.secret_texts import hide_password

INVALID_RECORD = 87  # Kafka's error code for a record that a topic does not accept
NO_LEADER = -1  # in place of a broker's id, for a partition that is offline
STRATEGY = "partition_assignment_strategy"

CANCEL_S = 3.0  # A start that was cancelled gets this long to finish.
STOP_S = 5.0  # The time limit of a stop, which may hang if the broker is unreachable.

REQUEST_MAX = 1_048_576  # bytes, the default of aiokafka
# the settings `ssl_NAME` from which Holon builds a TLS context
_TLS = ("cafile", "certfile", "keyfile", "password")
# Parts of OpenSSL's names for the TLS alerts with which a broker rejects a client certificate.
_REJECTING_ALERTS = ("CERTIFICATE", "UNKNOWN_CA")
OnPartitions = Callable[[set[Any]], Awaitable[None]]

_logger = logging.getLogger("holon_actors")


# --- corrections of aiokafka ---


@cache
def correct_aiokafka() -> None:
    """Correct two faults of aiokafka that would stop a partition for good.

    Neither has a setting, so the corrections apply to all clients of the process.
    """
    _name_invalid_record()
    _skip_empty_control_batches()


def _name_invalid_record() -> None:
    """Give INVALID_RECORD a class. Otherwise it is an `UnknownError`, like a temporary fault."""
    from aiokafka import errors  # noqa: PLC0415  # an extra

    class InvalidRecordError(errors.UnknownError):  # type: ignore[misc]
        errno = INVALID_RECORD
        message = "INVALID_RECORD"

    errors.kafka_errors.setdefault(INVALID_RECORD, InvalidRecordError)


def _skip_empty_control_batches() -> None:
    """Make aiokafka skip empty control batches, as Kafka's own client does.

    Compaction removes the marker of a transaction, and may leave its batch. aiokafka then raises,
    and drops the records that the same poll has taken.
    """
    from aiokafka.consumer.fetcher import PartitionRecords  # noqa: PLC0415  # an extra
    from aiokafka.errors import KafkaError  # noqa: PLC0415  # an extra

    original = getattr(PartitionRecords, "_contains_abort_marker", None)
    if original is None:
        # Consumers of all other topics work without the correction, so this is no error.
        name = "PartitionRecords._contains_abort_marker"
        feature = "reading past a transaction that Kafka has compacted"
        _logger.warning("%s", missing_private_name("aiokafka", name, feature))
        return

    def contains_abort_marker(records: Any, batch: Any) -> bool:
        try:
            return bool(original(records, batch))
        except KafkaError as error:
            if "did not contain any records" not in str(error):
                raise
            return False

    PartitionRecords._contains_abort_marker = contains_abort_marker


# --- starting and stopping ---
#
# aiokafka leaks a connection if a client's start is cancelled. Its stop gives up halfway if the
# broker is unreachable, or if one of its own tasks raises the cancellation. These functions leave
# no task and no connection behind.


async def start_client(client: Any) -> None:
    """Start a client. It needs `stop_client` also if this fails or is cancelled."""
    starting = asyncio.ensure_future(client.start())
    try:
        await asyncio.wait([starting])
    except asyncio.CancelledError:
        await uninterrupted(asyncio.ensure_future(_end_within(starting, CANCEL_S)))
        raise
    starting.result()


async def stop_client(client: Any) -> None:
    """Stop a client, by force if need be. A cancellation is raised afterwards."""
    await uninterrupted(asyncio.ensure_future(_stop(client)))


async def _stop(client: Any) -> None:
    """Stop a client. If that fails or hangs, cancel its tasks and close its connections."""
    from aiokafka import AIOKafkaClient  # noqa: PLC0415  # an extra

    end = client.close if hasattr(client, "close") else client.stop
    if await _end_within(asyncio.ensure_future(end()), STOP_S):
        return
    parts = list(vars(client).values())
    while tasks := [task for task in asyncio.all_tasks() if _belongs_to(task, parts)]:
        await asyncio.gather(*(_end_within(task, 0.0) for task in tasks))
    for part in parts:
        if isinstance(part, AIOKafkaClient):  # This part owns the connections.
            await _end_within(asyncio.ensure_future(part.close()), STOP_S)


def _belongs_to(task: asyncio.Task[Any], parts: list[Any]) -> bool:
    """Return whether a task runs a method of one of a client's parts. Frozen, see the top."""
    frame = getattr(task.get_coro(), "cr_frame", None)
    if frame is None or not frame.f_globals.get("__name__", "").startswith("aiokafka."):
        return False
    owner = frame.f_locals.get("self")
    return owner is not None and any(owner is part for part in parts)


async def _end_within(task: asyncio.Future[None], seconds: float) -> bool:
    """Wait for a task, and cancel it when the time is over. Returns whether it has succeeded."""
    ended, _ = await asyncio.wait([task], timeout=seconds)
    is_in_time = bool(ended)
    await end_tasks(task)
    return not task.cancelled() and task.exception() is None and is_in_time


async def uninterrupted(task: asyncio.Future[Any]) -> None:
    """Wait for a task, and only then raise a cancellation that came meanwhile."""
    cancelled: asyncio.CancelledError | None = None
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is not None:
        raise cancelled
    task.result()


def unreachable_errors() -> tuple[type[Exception], ...]:
    """Return the errors that mean that a broker is unreachable, and may come back."""
    from aiokafka import errors  # noqa: PLC0415  # an extra

    return (
        errors.KafkaConnectionError,
        errors.KafkaTimeoutError,
        errors.NodeNotReadyError,
        errors.RequestTimedOutError,
        errors.StaleMetadata,
        errors.NotLeaderForPartitionError,
        errors.LeaderNotAvailableError,
        errors.GroupCoordinatorNotAvailableError,
        errors.GroupLoadInProgressError,
        errors.NotCoordinatorForGroupError,
        OSError,  # `TimeoutError` is one
    )


def checked_settings(
    bootstrap: str, client: Mapping[str, Any], group: str | None = None
) -> dict[str, Any]:
    """Return the settings of all clients. Raises `ConfigError` for one that none of them has, or
    that contradicts an argument.
    """
    correct_aiokafka()
    settings = _without_arguments(client, bootstrap, group) | {"bootstrap_servers": bootstrap}
    _check_addresses(settings["bootstrap_servers"])
    files = {name: settings.pop(f"ssl_{name}") for name in _TLS if f"ssl_{name}" in settings}
    has_tls = settings.get("security_protocol") in ("SSL", "SASL_SSL")
    if has_tls and settings.get("ssl_context") is None:
        settings["ssl_context"] = _tls_context(files)
    elif files:
        first = f"client={{'ssl_{next(iter(files))}': ...}}"
        raise ConfigError(f"{first}: needs security_protocol SSL or SASL_SSL, and no ssl_context")
    has_login = settings.get("security_protocol") in ("SASL_PLAINTEXT", "SASL_SSL")
    if has_login and str(settings.get("sasl_mechanism")).startswith("SCRAM"):
        # aiokafka checks these two only for the mechanism PLAIN.
        for name in ("sasl_plain_username", "sasl_plain_password"):
            if not isinstance(settings.get(name), str):
                raise ConfigError(
                    f"client={{{name!r}: ...}}: SCRAM requires this setting, as a string"
                )
    valid_names = frozenset[str]().union(*map(_names_of, _kinds()))
    for name in settings:
        if name not in valid_names:
            raise ConfigError(f"client={{{name!r}: ...}}: aiokafka has no such setting")
    for name in serializers.SETTINGS:  # A runner applies these itself.
        function = settings.pop(name, None)
        if function is not None and not callable(function):
            raise ConfigError(f"client={{{name!r}: {function!r}}}: must be a function")
    return settings


def _without_arguments(
    client: Mapping[str, Any], bootstrap: str, group: str | None
) -> dict[str, Any]:
    """Return the user's settings without those that an argument of Holon's determines.

    Raises `ConfigError` if such a setting has another value than the argument.
    """
    settings = dict(client)
    from_arguments = {
        "bootstrap_servers": (bootstrap, "differs from bootstrap="),
        "group_id": (group, "differs from group="),
        "topics": (None, "use topic="),
        "transactional_id": (None, "each partition has its own, GROUP.TOPIC.PARTITION"),
    }
    for name, (value, why) in from_arguments.items():
        setting = settings.pop(name, value)
        if setting not in (value, None, str(value).split(",")):
            raise ConfigError(f"client={{{name!r}: {setting!r}}}: {why}")
    return settings


def _check_addresses(bootstrap: str | list[str]) -> None:
    from aiokafka.conn import collect_hosts  # noqa: PLC0415  # an extra

    try:
        hosts = collect_hosts(bootstrap, randomize=False)
    except ValueError:
        hosts = []
    # aiokafka would take the login of a URL for a part of the host, and log it at each attempt.
    if not any(host and "@" not in host and 0 < port < 2**16 for host, port, _ in hosts):
        raise ConfigError(
            f"Kafka at {hide_password(bootstrap)!r}: expected HOST:PORT, or several with commas"
        )


def _tls_context(files: Mapping[str, Any]) -> Any:
    from aiokafka.helpers import create_ssl_context  # noqa: PLC0415  # an extra

    try:
        # The empty password keeps OpenSSL from prompting for one, which a server cannot answer.
        return create_ssl_context(**{"password": "", **files})
    except (OSError, TypeError) as error:
        named = ", ".join(f"ssl_{name}={files[name]!r}" for name in files if name != "password")
        raise ConfigError(f"{named}: no certificates in PEM ({error})") from error


def record_max(settings: Mapping[str, Any]) -> int:
    """Return the bytes of the largest record that a producer takes."""
    return int(settings.get("max_request_size", REQUEST_MAX))


def _kinds() -> tuple[type[Any], ...]:
    """Return the three client classes of aiokafka."""
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer  # noqa: PLC0415  # an extra
    from aiokafka.admin import AIOKafkaAdminClient  # noqa: PLC0415  # an extra

    return AIOKafkaAdminClient, AIOKafkaConsumer, AIOKafkaProducer


def _names_of(kind: type[Any]) -> frozenset[str]:
    """Return the names of the settings that a client class takes."""
    return frozenset(signature(kind).parameters)


def new_client(kind: type[Any], settings: Mapping[str, Any], **overrides: Any) -> Any:
    """Create a client of class `kind`, with the settings that it knows. Raises `ConfigError`."""
    accepted = {name: value for name, value in settings.items() if name in _names_of(kind)}
    try:
        return kind(**(accepted | overrides))
    except (ValueError, TypeError) as error:
        raise ConfigError(f"aiokafka rejected the client settings: {error}") from error


class Clients:
    """The consumer, the producer and the admin client of one member. Each is None until started."""

    def __init__(self, group: str, settings: Mapping[str, Any]) -> None:
        self._group = group
        self._settings = settings
        self.admin: Any = None
        self.producer: Any = None
        self.consumer: Any = None

    async def start(self) -> None:
        """Connect the admin client. Raises `ConfigError` for a rejected login or certificate."""
        from aiokafka.admin import AIOKafkaAdminClient  # noqa: PLC0415  # an extra

        self.admin = new_client(AIOKafkaAdminClient, self._settings)
        await self._connect(self.admin)

    async def _connect(self, admin: Any) -> None:
        try:
            await start_client(admin)
            if self._settings.get("sasl_mechanism") == "OAUTHBEARER":
                await admin.describe_topics([])  # With a rejected token, only a request fails.
        except unreachable_errors() as error:
            raise await explained(error, self._settings) from error

    async def started_producer(self) -> Any:
        """Return the producer. It starts at first use, as its start needs permission to write."""
        from aiokafka import AIOKafkaProducer  # noqa: PLC0415  # an extra

        if self.producer is None:
            is_idempotent = self._settings.get("acks", "all") in ("all", -1)
            defaults = {"enable_idempotence": is_idempotent, "acks": "all"}
            self.producer = new_client(AIOKafkaProducer, {**defaults, **self._settings})
            try:
                await start_client(self.producer)
            except BaseException:
                await self.drop_producer()
                raise
        return self.producer

    async def drop_producer(self) -> None:
        """Stop the producer. After a rejected batch its sequence numbers have a gap."""
        producer, self.producer = self.producer, None
        if producer is not None:
            await stop_client(producer)

    async def join(self, topics: list[str], listener: Any, defaults: Mapping[str, Any]) -> None:
        """Join the group. `defaults` are for the settings that the user has not given."""
        from aiokafka import AIOKafkaConsumer  # noqa: PLC0415  # an extra

        user_settings = {name: value for name, value in self._settings.items() if value is not None}
        user_settings.pop(STRATEGY, None)  # `defaults` has it, with classes in place of names.
        if self.consumer is not None:  # The group has rejected its assignor.
            await stop_client(self.consumer)
        self.consumer = new_client(
            AIOKafkaConsumer,
            {**defaults, **user_settings},
            group_id=self._group,
            enable_auto_commit=False,
            # `KafkaSource` applies the user's policy itself, so that it can report what is lost.
            auto_offset_reset="none",
        )
        self.consumer.subscribe(topics, listener=listener)
        await start_client(self.consumer)

    async def committed(self, partitions: list[Any]) -> Mapping[Any, Any]:
        """Return what the group has committed for each partition. The offset is -1 for nothing.

        aiokafka returns no offsets, and no error, if the broker has not loaded them yet or has
        handed the group to another one. That must not look like a new group.
        """
        from aiokafka import errors  # noqa: PLC0415  # an extra

        offsets: Mapping[Any, Any] = await self.admin.list_consumer_group_offsets(
            self._group, partitions=partitions
        )
        if not all(partition in offsets for partition in partitions):
            raise errors.GroupCoordinatorNotAvailableError(f"no offsets of {self._group!r}")
        return offsets

    async def leaders(self, topics: list[str]) -> dict[Any, int]:
        """Return the leader of each partition, for the topics that exist and the user may see."""
        from aiokafka import TopicPartition  # noqa: PLC0415  # an extra

        leaders = {}
        for described in await self.admin.describe_topics(topics):
            for partition in described["partitions"]:
                name = TopicPartition(described["topic"], partition["partition"])
                leaders[name] = partition["leader"]
        return leaders

    async def assigned_in_group(self, topic: str) -> set[int] | None:
        """Return the partitions of a topic that any member has, or None during a rebalance."""
        from aiokafka.coordinator.protocol import ConsumerProtocol  # noqa: PLC0415  # an extra

        (response,) = await self.admin.describe_consumer_groups([self._group])
        (group,) = response.to_object()["groups"]
        if group["state"] != "Stable":
            return None
        numbers = set()
        for member in group["members"]:
            if member["member_assignment"]:
                names = ConsumerProtocol.ASSIGNMENT.decode(member["member_assignment"]).partitions()
                numbers |= {name.partition for name in names if name.topic == topic}
        return numbers

    def rejoin(self) -> None:
        """Ask for a rebalance. A new subscription would too, but allows no last commit."""
        try:
            self.consumer._coordinator.request_rejoin()
        except AttributeError:
            name = "AIOKafkaConsumer._coordinator.request_rejoin"
            feature = "reading added partitions with a group_instance_id"
            _logger.warning("%s", missing_private_name("aiokafka", name, feature))

    async def probe(self, topic: str) -> None:
        """Ask with a new client. Raises unless the group has a coordinator, and some partition of
        the topic a leader.
        """
        from aiokafka.admin import AIOKafkaAdminClient  # noqa: PLC0415  # an extra
        from aiokafka.errors import LeaderNotAvailableError  # noqa: PLC0415  # an extra

        admin = new_client(AIOKafkaAdminClient, self._settings)
        try:
            await self._connect(admin)
            (described,) = await admin.describe_topics([topic])
            if {partition["leader"] for partition in described["partitions"]} == {NO_LEADER}:
                raise LeaderNotAvailableError(f"no partition of {topic!r} has a leader")
            await admin.list_consumer_group_offsets(self._group)
        finally:
            await stop_client(admin)

    async def stop(self) -> None:
        """Disconnect all, also if this is cancelled."""
        # The stack stops the consumer first, because its listener uses the other clients.
        async with AsyncExitStack() as steps:
            for client in (self.admin, self.producer, self.consumer):
                if client is not None:
                    steps.push_async_callback(stop_client, client)
        self.consumer = self.producer = self.admin = None


def listener_of(revoked: OnPartitions, assigned: OnPartitions) -> Any:
    """Return a rebalance listener for aiokafka that calls these two functions."""
    from aiokafka import ConsumerRebalanceListener  # noqa: PLC0415  # an extra

    class Listener(ConsumerRebalanceListener):  # type: ignore[misc]
        async def on_partitions_revoked(self, partitions: set[Any]) -> None:
            await revoked(partitions)

        async def on_partitions_assigned(self, partitions: set[Any]) -> None:
            await assigned(partitions)

    return Listener()


async def _check_token(connection: Any) -> None:
    """Raise if the broker has rejected the token of a new connection, which aiokafka overlooks.

    The broker reports that only once the client has acknowledged it with one byte (RFC 7628).
    """
    from aiokafka.errors import SaslAuthenticationFailed  # noqa: PLC0415  # an extra
    from aiokafka.protocol.admin import SaslAuthenticateRequest  # noqa: PLC0415  # an extra

    response = await connection.send(SaslAuthenticateRequest(b"\x01"))
    if response.error_code == SaslAuthenticationFailed.errno:
        raise SaslAuthenticationFailed(f"the token is invalid or expired: {response.error_message}")


async def explained(error: Exception, settings: Mapping[str, Any]) -> Exception:
    """Return a `ConfigError` if the login or a certificate has caused `error`, else `error`.

    A client reports only that it has reached no broker. So this opens one connection by hand, whose
    error shows the cause.
    """
    from aiokafka import errors  # noqa: PLC0415  # an extra
    from aiokafka.conn import create_conn  # noqa: PLC0415  # an extra

    servers = settings["bootstrap_servers"]
    first = servers.split(",")[0] if isinstance(servers, str) else servers[0]
    host, _, port = first.rpartition(":")
    names = {"ssl_context", "security_protocol", "sasl_mechanism"}
    names |= {"sasl_plain_username", "sasl_plain_password", "sasl_oauth_token_provider"}
    security = {name: settings[name] for name in names & settings.keys()}
    rejections = (
        errors.AuthenticationFailedError,
        errors.AuthenticationMethodNotSupported,
        errors.SaslAuthenticationFailed,
        errors.UnsupportedSaslMechanismError,
    )
    try:
        connection = await create_conn(host.strip("[]"), int(port), **security)
        try:
            if settings.get("sasl_mechanism") == "OAUTHBEARER":
                await _check_token(connection)
        finally:
            connection.close()
    except rejections as rejected:
        return ConfigError(f"Kafka at {first} rejected the login: {rejected}")
    except ssl.SSLCertVerificationError as wrong:
        why = f"{wrong.verify_message.rstrip('.')}; set ssl_cafile to its certificate authority"
        return ConfigError(f"the certificate of Kafka at {first} is not trusted: {why}")
    except (errors.KafkaError, OSError, ValueError, TypeError) as failed:
        alert = failed if isinstance(failed, ssl.SSLError) else failed.__cause__
        reason = getattr(alert, "reason", None) or ""
        if "ALERT" in reason and any(part in reason for part in _REJECTING_ALERTS):
            why = f"{reason}; see ssl_certfile and ssl_keyfile"
            return ConfigError(f"Kafka at {first} rejected the client certificate: {why}")
    return error
