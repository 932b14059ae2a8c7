"""Links to host names. The names are made up, and all lead to this machine."""

import asyncio
import socket
import threading
from contextlib import ExitStack

import pytest

from holon_actors import ActorSystem, NodeUnreachable
from tests.actors.kit import PATIENT
from tests.actors.remote.kit import Account, Total
from tests.support.ports import free_ports
from tests.support.waiting import until

pytestmark = pytest.mark.system


class Names:
    """Stands in for `getaddrinfo`. A look-up of a name in `silent` lasts as long as the test."""

    def __init__(self):
        self.addresses = {}
        self.silent = set()
        self.drops_ipv6 = False
        self.look_ups = []
        self.is_over = threading.Event()

    def __call__(self, host, port, family=socket.AF_UNSPEC, **_):
        wants_ipv6 = family != socket.AF_INET
        if wants_ipv6:
            self.look_ups.append(host)
        if host in self.silent or (wants_ipv6 and self.drops_ipv6):
            self.is_over.wait()
            raise socket.gaierror(socket.EAI_AGAIN, "no answer")
        if host not in self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "no such name")
        return [(0, 0, 0, "", (address, 0)) for address in self.addresses[host]]


@pytest.fixture
def names(monkeypatch):
    names = Names()
    monkeypatch.setattr(socket, "getaddrinfo", names)
    yield names
    names.is_over.set()
    for thread in threading.enumerate():
        if thread.name == "holon-resolver":
            thread.join()


@pytest.fixture
def port():
    return free_ports(1)[0]


def node(name, bind=None):
    return ActorSystem(name, bind=bind, insecure=True, attach=False, **PATIENT)


def silent_port(sockets, host, port):
    """Listen with a full backlog, so that further callers get no response."""
    sockets.enter_context(socket.create_server((host, port), backlog=0))
    sockets.enter_context(socket.socket()).connect((host, port))


async def test_addresses_are_tried_in_turn_past_a_closed_and_a_silent_one(names, port):
    names.addresses["bank.test"] = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
    with ExitStack() as sockets:
        silent_port(sockets, "127.0.0.2", port)
        async with node("bank", f"tcp://127.0.0.3:{port}"), node("shop") as shop:
            assert (await shop.connect(f"tcp://bank.test:{port}", 30)).name == "bank"


async def test_a_name_is_looked_up_again_until_it_leads_to_a_node(names, port):
    async with node("bank", f"tcp://127.0.0.2:{port}"), node("shop") as shop:
        connecting = asyncio.create_task(shop.connect(f"tcp://bank.test:{port}", 30))
        await until(lambda: len(names.look_ups) >= 2)
        names.addresses["bank.test"] = ["127.0.0.1"]
        await until(lambda: len(names.look_ups) >= 4)
        names.addresses["bank.test"] = ["127.0.0.2"]
        assert (await connecting).name == "bank"


async def test_a_session_follows_its_name_to_a_new_address_when_its_connection_breaks(names, port):
    names.addresses["bank.test"] = ["127.0.0.1"]
    async with node("bank", f"tcp://127.0.0.2:{port}") as bank, node("shop") as shop:
        bank.spawn(Account, 5, name="account")
        bank._remote._transports.bind(f"tcp://127.0.0.1:{port}")
        account = shop.ref(f"holon://bank@bank.test:{port}/user/account")
        assert await account.ask(Total()) == 5
        names.addresses["bank.test"] = ["127.0.0.2"]
        bank._remote._transports._transports["tcp"]._listeners.pop().close()
        # The bank would otherwise keep its closed channel for a patient heartbeat.
        bank._remote.conversations()[0].channel_received_at = float("-inf")
        assert await account.ask(Total(), timeout=30) == 5


async def test_the_last_answer_serves_and_other_names_work_while_a_look_up_hangs(names):
    names.addresses = {"bank.test": ["127.0.0.1"], "other.test": ["127.0.0.1"]}
    async with node("bank", "tcp://127.0.0.1:0") as bank, node("shop") as shop:
        port = bank.endpoint.rpartition(":")[2]
        for _ in range(3):
            assert (await shop.connect(f"tcp://bank.test:{port}", 30)).name == "bank"
            names.silent.add("bank.test")
            shop._remote.hang_up(f"bank.test:{port}", "the test reconnects")
        assert (await shop.connect(f"tcp://other.test:{port}", 30)).name == "bank"
        assert names.look_ups.count("bank.test") == 2


async def test_a_name_works_when_queries_for_ipv6_get_no_response(names, port):
    names.addresses["bank.test"] = ["127.0.0.1"]
    names.drops_ipv6 = True
    async with node("bank", f"tcp://127.0.0.1:{port}"), node("shop") as shop:
        assert (await shop.connect(f"tcp://bank.test:{port}", 30)).name == "bank"


@pytest.mark.parametrize(
    ("host", "reason"),
    [
        ("typo.test", "the host name typo.test is unknown"),
        ("slow.test", "the name server has not answered"),
        ("closed.test", "connection refused"),
        ("127.0.0.1", "connection refused"),
        ("127.0.0.2", "no response"),
    ],
)
async def test_an_error_says_why_there_is_no_link(names, port, host, reason):
    names.addresses["closed.test"] = ["127.0.0.1"]
    names.silent.add("slow.test")
    with ExitStack() as sockets:
        silent_port(sockets, "127.0.0.2", port)
        async with node("shop") as shop, asyncio.timeout(30):
            while True:  # The cause may not be known yet when an attempt times out.
                with pytest.raises(NodeUnreachable) as failure:
                    await shop.connect(f"tcp://{host}:{port}", 0.2)
                if reason in failure.value.reason:
                    return


async def test_two_nodes_that_advertise_one_address_get_a_warning(port, caplog):
    urls = [f"tcp://127.0.0.{number}:{port}" for number in (2, 3)]
    options = {"advertise": f"tcp://127.0.0.1:{port}", "attach": False, **PATIENT}
    async with (
        ActorSystem("worker", bind=urls[0], **options),
        ActorSystem("worker", bind=urls[1], **options),
        node("coordinator") as coordinator,
    ):
        for url in urls:
            await coordinator.connect(url, 30)
    assert f"both advertise 127.0.0.1:{port}" in caplog.text
