"""Texts tell secrets apart without showing them, and an open server says that it is open."""

import traceback
from contextvars import copy_context

import pytest

from holon_actors import (
    ActorSystem,
    ConfigError,
    Credentials,
    Engine,
    HttpServer,
    current_call,
    flow,
)
from holon_actors.cli.formats.yaml_text import parse_yaml
from holon_actors.distributed import Coordinator
from holon_actors.errors import HolonError
from holon_actors.flows.running import Origin, current_origin
from holon_actors.integrations.grpc import GrpcServer
from holon_actors.integrations.http import HttpClient, UploadFile
from holon_actors.integrations.kafka import KafkaRunner
from holon_actors.integrations.redis import urls
from holon_actors.integrations.redis.connection import connect
from holon_actors.mesh import StaticDiscovery
from holon_actors.util.secret_texts import hide_password
from holon_actors.viz import TraceRecorder
from tests.support.ports import free_ports

PASSWORD = "oolong"
LOGIN = f"shop:{PASSWORD}@127.0.0.1:1"


@flow
def double(number: int) -> int:
    return 2 * number


def call_with_header(value):
    context = copy_context()
    context.run(current_origin.set, Origin({"x-api-key": value}))
    return context.run(current_call)


HOLDERS = {
    "token": Credentials,
    "header": lambda secret: Credentials(headers={"X-Api-Key": secret}),
    "certificate": lambda secret: Credentials(certificate={"subject": secret}),
    "headers": lambda secret: Credentials(headers={"X-Api-Key": secret}).headers,
    "cookies": lambda secret: Credentials(headers={"Cookie": f"session={secret}"}).cookies,
    "call": call_with_header,
}


@pytest.mark.parametrize("hold", HOLDERS.values(), ids=HOLDERS)
def test_the_text_of_a_secret_can_be_the_key_of_a_cache(hold):
    assert repr(hold(PASSWORD)) == repr(hold(PASSWORD)) != repr(hold("sencha"))
    assert PASSWORD not in repr(hold(PASSWORD))


def test_two_uploads_of_one_name_and_size_have_different_texts():
    assert repr(UploadFile(b"a", filename="scan")) != repr(UploadFile(b"b", filename="scan"))


@pytest.mark.parametrize(
    ("address", "shown"),
    [
        ("redis://:tea@host:1/0", "redis://:***@host:1/0"),
        ("https://shop:t@e/a#?@host", "https://shop:***@host"),
        ("https://me@shop:tea@host", "https://me@shop:***@host"),
        ("shop:tea@host:1", "shop:***@host:1"),
        ("host:1,password=t@a,ssl=True", "host:***"),
        ("host=db password=tea", "host=db password=***"),
        (
            "redis://shop:tea@host?sentinel_password=tea",
            "redis://shop:***@host?sentinel_password=***",
        ),
        ("holon://shop@tcp://host:1/user/a", "holon://shop@tcp://host:1/user/a"),
        ("tcp://[::1]:7000", "tcp://[::1]:7000"),
    ],
)
def test_only_the_password_of_an_address_is_hidden(address, shown):
    assert hide_password(address) == shown


REJECTIONS = {
    "bind": lambda: ActorSystem(bind=f"amqp://{LOGIN}").__aenter__(),
    "discovery": lambda: StaticDiscovery([f"https://{LOGIN}"]),
    "backend": lambda: Coordinator(backend=f"redis://{LOGIN}").start(),
    "kafka": lambda: KafkaRunner(flow=double, bootstrap=LOGIN, topic="in", group="g"),
    "redis": lambda: connect(f"127.0.0.1:1,password={PASSWORD}", "consumer"),
    "yaml": lambda: parse_yaml(f"password: *{PASSWORD}", "settings"),
    "scheme": lambda: call_once(f"ftp://{LOGIN}"),
    "slash": lambda: call_once(f"http://shop:{PASSWORD}/1@127.0.0.1:1"),
}


async def call_once(url):
    async with HttpClient(url) as client:
        await client.call("double", 1, timeout=30)


@pytest.mark.parametrize("reject", REJECTIONS.values(), ids=REJECTIONS)
async def test_the_error_for_an_address_has_no_password(reject, monkeypatch):
    monkeypatch.setattr("holon_actors.integrations.http.client._PAUSE_S", 60)
    with pytest.raises(HolonError) as raised:
        await reject()
    assert PASSWORD not in "".join(traceback.format_exception(raised.value))


@pytest.mark.system
async def test_the_login_of_a_client_is_in_no_span_and_no_error(monkeypatch):
    monkeypatch.setattr("holon_actors.integrations.http.client._PAUSE_S", 60)
    (port,) = free_ports(1)

    @flow
    async def call_closed_port() -> None:
        await call_once(f"http://shop:{PASSWORD}@127.0.0.1:{port}")

    async with (
        ActorSystem() as system,
        TraceRecorder(system) as recorder,
        Engine(system=system) as engine,
    ):
        with pytest.raises(HolonError, match=f"127.0.0.1:{port}") as raised:
            await engine.execute(call_closed_port)
    assert f"http://127.0.0.1:{port}" in repr(recorder.spans)
    assert PASSWORD not in repr(recorder.spans) + "".join(traceback.format_exception(raised.value))


@pytest.mark.parametrize("form", ["redis://:{}@127.0.0.1:1", "unix://:{}@/run/redis.sock"])
@pytest.mark.parametrize("password", ["a[tea]b", "a]b", "a@b", "a:b", "a+b", "grün", "a=b,c"])
def test_a_password_of_redis_arrives_as_it_is_written(form, password):
    assert urls.parse(form.format(password)).options["password"] == password


@pytest.mark.parametrize("server", [HttpServer, GrpcServer])
def test_empty_tokens_are_refused_unless_the_server_has_another_guard(server):
    for tokens in [], (), {}:
        with pytest.raises(ConfigError, match="leave tokens= out"):
            server(flows=[double], tokens=tokens)
    server(flows=[double], tokens=[], authenticate=lambda credentials: "ada")
