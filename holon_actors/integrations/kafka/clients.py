"""The clients of aiokafka that a runner needs, and what their errors mean."""

from __future__ import annotations

import ssl
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from inspect import signature
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.integrations.kafka.lifecycle import start_client, stop_client

__all__ = [
    "Clients",
    "away_errors",
    "checked_settings",
    "explained",
    "listener_of",
    "made",
    "record_max",
]

REQUEST_MAX = 1_048_576  # bytes, the default of aiokafka
_TLS = ("cafile", "certfile", "keyfile", "password")
_REFUSING_ALERTS = ("CERTIFICATE", "UNKNOWN_CA")  # parts of the names that OpenSSL has for them
OnPartitions = Callable[[set[Any]], Awaitable[None]]


def away_errors() -> tuple[type[Exception], ...]:
    """Return the errors that say that a broker is away, and may come back."""
    from aiokafka import errors  # noqa: PLC0415  # an extra, which is there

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


def checked_settings(bootstrap: str, client: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of all clients. Raises `ConfigError` for one that none of them has."""
    settings = {"bootstrap_servers": bootstrap, **client}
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
        for name in ("sasl_plain_username", "sasl_plain_password"):  # aiokafka checks for PLAIN
            if not isinstance(settings.get(name), str):
                raise ConfigError(
                    f"client={{{name!r}: ...}}: SCRAM requires this setting, as a string"
                )
    known = frozenset[str]().union(*map(_names_of, _kinds()))
    for name in settings:
        if name not in known:
            raise ConfigError(f"client={{{name!r}: ...}}: aiokafka has no such setting")
    return settings


def _check_addresses(bootstrap: str | list[str]) -> None:
    from aiokafka.conn import collect_hosts  # noqa: PLC0415  # an extra, which is there

    try:
        hosts = collect_hosts(bootstrap, randomize=False)
    except ValueError:
        hosts = []
    if not any(host and 0 < port < 2**16 for host, port, _ in hosts):
        raise ConfigError(f"Kafka at {bootstrap!r}: expected HOST:PORT, or several with commas")


def _tls_context(files: Mapping[str, Any]) -> Any:
    from aiokafka.helpers import create_ssl_context  # noqa: PLC0415  # an extra, which is there

    try:
        return create_ssl_context(**{"password": "", **files})  # a server cannot ask for one
    except (OSError, TypeError) as error:
        named = ", ".join(f"ssl_{name}={files[name]!r}" for name in files if name != "password")
        raise ConfigError(f"{named}: no certificates in PEM ({error})") from error


def record_max(settings: Mapping[str, Any]) -> int:
    """Return the bytes of the largest record that a producer takes."""
    return int(settings.get("max_request_size", REQUEST_MAX))


def _kinds() -> tuple[type[Any], ...]:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer  # noqa: PLC0415  # an extra
    from aiokafka.admin import AIOKafkaAdminClient  # noqa: PLC0415  # as above

    return AIOKafkaAdminClient, AIOKafkaConsumer, AIOKafkaProducer


def _names_of(kind: type[Any]) -> frozenset[str]:
    return frozenset(signature(kind).parameters)


def made(kind: type[Any], settings: Mapping[str, Any], **more: Any) -> Any:
    """Return a client with those of the settings that are for its kind. Raises `ConfigError`."""
    own = {name: value for name, value in settings.items() if name in _names_of(kind)}
    try:
        return kind(**(own | more))
    except (ValueError, TypeError) as error:
        raise ConfigError(f"aiokafka rejected the client settings: {error}") from error


class Clients:
    """A consumer in a group, a producer, and one for the administration. All start, or none."""

    def __init__(self, group: str, settings: Mapping[str, Any]) -> None:
        self._group = group
        self._settings = settings
        self.admin: Any = None
        self.producer: Any = None
        self.consumer: Any = None

    async def start(self) -> None:
        """Connect the producer, and the one for the administration. Raises `ConfigError` if the
        login or a certificate is refused.
        """
        from aiokafka import AIOKafkaProducer  # noqa: PLC0415  # an extra, which is there
        from aiokafka.admin import AIOKafkaAdminClient  # noqa: PLC0415  # as above

        self.admin = made(AIOKafkaAdminClient, self._settings)
        try:
            await start_client(self.admin)
        except away_errors() as error:
            raise await explained(error, self._settings) from error
        self.producer = made(AIOKafkaProducer, self._settings, enable_idempotence=True)
        await start_client(self.producer)

    async def join(self, topics: list[str], listener: Any) -> None:
        """Join the group."""
        from aiokafka import AIOKafkaConsumer  # noqa: PLC0415  # an extra, which is there

        self.consumer = made(
            AIOKafkaConsumer,
            self._settings,
            group_id=self._group,
            enable_auto_commit=False,
            auto_offset_reset="earliest",
            isolation_level="read_committed",
        )
        self.consumer.subscribe(topics, listener=listener)
        await start_client(self.consumer)

    async def committed(self, partitions: list[Any]) -> Mapping[Any, Any]:
        """Return what the group has committed for each partition. The offset is -1 for nothing.

        aiokafka returns no offsets, and no error, if the broker has not loaded them yet or has
        handed the group to another one. That must not look like a new group.
        """
        from aiokafka import errors  # noqa: PLC0415  # an extra, which is there

        found: Mapping[Any, Any] = await self.admin.list_consumer_group_offsets(
            self._group, partitions=partitions
        )
        if not all(each in found for each in partitions):
            raise errors.GroupCoordinatorNotAvailableError(f"no offsets of {self._group!r}")
        return found

    async def is_answered(self, topic: str) -> bool:
        """Ask about a topic, only to learn whether a broker answers."""
        try:
            await self.admin.describe_topics([topic])
        except Exception:  # noqa: BLE001  # aiokafka raises errors of many kinds
            return False
        return True

    async def probe(self, topic: str) -> None:
        """Ask with a new client. Raises unless the group has a coordinator, and each partition of
        the topic a leader.
        """
        from aiokafka.admin import AIOKafkaAdminClient  # noqa: PLC0415  # an extra, which is there
        from aiokafka.errors import LeaderNotAvailableError  # noqa: PLC0415  # as above

        admin = made(AIOKafkaAdminClient, self._settings)
        try:
            await start_client(admin)
            (described,) = await admin.describe_topics([topic])
            if any(each["leader"] < 0 for each in described["partitions"]):
                raise LeaderNotAvailableError(f"a partition of {topic!r} has no leader")
            await admin.list_consumer_group_offsets(self._group)
        finally:
            await stop_client(admin)

    async def stop(self) -> None:
        """Disconnect all, also if this is cancelled."""
        async with AsyncExitStack() as steps:  # the consumer first: its listener uses the others
            for client in (self.admin, self.producer, self.consumer):
                if client is not None:
                    steps.push_async_callback(stop_client, client)
        self.consumer = self.producer = self.admin = None


def listener_of(revoked: OnPartitions, assigned: OnPartitions) -> Any:
    """Return what aiokafka tells of partitions that go and come."""
    from aiokafka import ConsumerRebalanceListener  # noqa: PLC0415  # an extra, which is there

    class Listener(ConsumerRebalanceListener):  # type: ignore[misc]
        async def on_partitions_revoked(self, partitions: set[Any]) -> None:
            await revoked(partitions)

        async def on_partitions_assigned(self, partitions: set[Any]) -> None:
            await assigned(partitions)

    return Listener()


async def explained(error: Exception, settings: Mapping[str, Any]) -> Exception:
    """Return `ConfigError` if a broker was not reached because of the login or a certificate. The
    client says only that it has reached none.
    """
    from aiokafka import errors  # noqa: PLC0415  # an extra, which is there
    from aiokafka.conn import create_conn  # noqa: PLC0415  # as above

    servers = settings["bootstrap_servers"]
    first = servers.split(",")[0] if isinstance(servers, str) else servers[0]
    host, _, port = first.rpartition(":")
    names = {"ssl_context", "security_protocol", "sasl_mechanism"}
    names |= {"sasl_plain_username", "sasl_plain_password"}
    known = {name: settings[name] for name in names & settings.keys()}
    refusals = (
        errors.AuthenticationFailedError,
        errors.AuthenticationMethodNotSupported,
        errors.SaslAuthenticationFailed,
        errors.UnsupportedSaslMechanismError,
    )
    try:
        (await create_conn(host.strip("[]"), int(port), **known)).close()
    except refusals as refused:
        return ConfigError(f"Kafka at {first} rejected the login: {refused}")
    except ssl.SSLCertVerificationError as wrong:
        why = f"{wrong.verify_message.rstrip('.')}; set ssl_cafile to its certificate authority"
        return ConfigError(f"the certificate of Kafka at {first} is not trusted: {why}")
    except (errors.KafkaError, OSError, ValueError, TypeError) as failed:
        alert = failed if isinstance(failed, ssl.SSLError) else failed.__cause__
        reason = getattr(alert, "reason", None) or ""
        if "ALERT" in reason and any(part in reason for part in _REFUSING_ALERTS):
            why = f"{reason}; see ssl_certfile and ssl_keyfile"
            return ConfigError(f"Kafka at {first} rejected the client certificate: {why}")
    return error
