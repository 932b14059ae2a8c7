"""A node reaches a peer in each ordinary way, although it makes every attempt to connect itself."""

from __future__ import annotations

import asyncio
import socket
import threading
import time

import pytest
from holon_transports.security import Curve

from holon_actors import Actor, ActorSystem, blocking
from holon_actors.actors.remote.endpoints import endpoint_text
from tests.actors.kit import PATIENT
from tests.actors.remote.archive import Archive, write_keys
from tests.support.ports import free_ports

pytestmark = pytest.mark.system

PLACES = ["127.0.0.1", "archive.test", "ipc"]
COURSES = ["the listener is first", "the listener is late", "the caller is blocked", "one tell"]


def resolve_to_loopback(*args, **options):
    return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", ("127.0.0.1", 0))]


async def count_arrivals(place, course, directory, *, has_keys):
    """Send a value to a new node, and return how many values have reached it."""
    [port] = free_ports(1)
    bind = f"ipc://{directory}/s" if place == "ipc" else f"tcp://127.0.0.1:{port}"
    url = bind.replace("127.0.0.1", place)
    if has_keys:
        write_keys(directory)

    def make_system(name, bind=None):
        security = (
            Curve(directory / f"{name}.key_secret", directory / "known") if has_keys else None
        )
        options = {"security": security} if has_keys else {"insecure": True}
        return ActorSystem(name, bind=bind, attach=False, **options, **PATIENT)

    async def send_value():
        async with make_system("caller") as caller:
            archive = caller.ref(f"holon://archive@{endpoint_text(url)}/user/archive")
            if course == "one tell":
                await caller.connect(f"{url}?peer=archive", 30)
                archive.tell(b"")
            else:
                await archive.ask(b"", 30)

    if course == "the listener is late":
        sending = asyncio.create_task(send_value())
        await asyncio.sleep(0.15)
    async with make_system("archive", bind) as listener:
        archive = listener.spawn(Archive, name="archive")
        if course != "the listener is late":
            sending = asyncio.create_task(send_value())
        if course == "the caller is blocked":
            await asyncio.sleep(0)
            time.sleep(0.1)  # noqa: ASYNC251  # The blocked loop is the situation under test.
        await sending
        count, _ = await archive.ask(b"")
        return count - 1


@pytest.mark.parametrize("has_keys", [pytest.param(False, marks=pytest.mark.full), True])
@pytest.mark.parametrize("course", COURSES)
@pytest.mark.parametrize("place", PLACES)
async def test_the_first_message_arrives_once(place, course, has_keys, tmp_path, monkeypatch):
    monkeypatch.setattr(socket, "getaddrinfo", resolve_to_loopback)
    assert await count_arrivals(place, course, tmp_path, has_keys=has_keys) == 1


class Bell(Actor):
    def __init__(self, has_rung):
        self.has_rung = has_rung

    def receive(self, message, sender):
        if message == "ring":
            self.has_rung.set()


async def test_a_reset_delays_no_message_of_a_loop_that_is_blocked_between_its_iterations():
    has_rung = threading.Event()
    with blocking.ActorSystem("door", bind="tcp://127.0.0.1:0", **PATIENT) as listener:
        listener.spawn(Bell, has_rung, name="bell")
        async with ActorSystem("caller", **PATIENT) as caller:
            bell = caller.ref(f"holon://door@{listener.endpoint}/user/bell")
            await bell.ask("hello", 30)
            await asyncio.sleep(0)  # The link has resumed this task from within its own callback.
            [conversation] = caller._node.conversations()
            channel = conversation.link.dialled
            with socket.socket(fileno=socket.dup(channel._descriptor)) as connection:
                connection.shutdown(socket.SHUT_RDWR)
            assert channel._monitor._pair.poll(30_000)
            time.sleep(0.3)  # noqa: ASYNC251  # The blocked loop is the situation under test.
            bell.tell("ring")
            await asyncio.sleep(0)
            assert has_rung.wait(10)
