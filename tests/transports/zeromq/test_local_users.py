"""On Linux, a listener without keys serves only its own user and root."""

import asyncio
import os
import socket
import sys

import pytest
from holon_transports.zeromq._local_users import find_peer_user

from holon_actors import ActorSystem

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports the user"),
]

NOBODY = 65534
# The first system loads all modules, which the other user may be unable to read.
CALLER = """
import asyncio, os, sys
from holon_actors import ActorSystem, NodeUnreachable

async def connect():
    async with ActorSystem("caller") as system:
        try:
            return (await system.connect(sys.argv[1], 3600)).name
        except NodeUnreachable as error:
            return error

print(asyncio.run(connect()))
os.setuid(int(sys.argv[2]))
print(asyncio.run(connect()))
"""


def skip_without(host):
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        return socket.create_server((host, 0), family=family)
    except OSError:
        pytest.skip(f"this machine lacks {host}")


@pytest.mark.parametrize(
    ("host", "dialled"),
    [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("127.0.0.1", "::ffff:127.0.0.1")],
)
def test_the_user_of_a_connection_is_known_until_it_is_closed(host, dialled):
    skip_without("::1" if ":" in dialled else dialled).close()
    with skip_without(host) as server:
        client = socket.create_connection((dialled, server.getsockname()[1]))
        with client, server.accept()[0] as accepted:
            assert find_peer_user(accepted) == os.geteuid()
            client.close()
            assert find_peer_user(accepted) is None


def test_a_socket_that_has_got_the_descriptor_of_an_ended_connection_has_no_user():
    one, other = socket.socketpair()
    with one, other:
        assert find_peer_user(one) is None


@pytest.mark.parametrize(
    ("host", "insecure"), [("127.0.0.1", False), ("::1", False), ("127.0.0.1", True)]
)
async def test_another_user_is_refused_at_once_unless_the_node_is_insecure(host, insecure):
    if os.getuid() != 0:
        pytest.skip("only root can be two users")
    skip_without(host).close()
    bind = f"tcp://[{host}]:0" if ":" in host else f"tcp://{host}:0"
    async with ActorSystem("home", bind=bind, insecure=insecure) as home:
        command = [sys.executable, "-c", CALLER, f"tcp://{home.endpoint}", str(NOBODY)]
        caller = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        output, _ = await caller.communicate()
    as_root, as_other_user = output.decode().splitlines()
    assert as_root == "home"
    assert as_other_user == "home" if insecure else "serves only its own user" in as_other_user
