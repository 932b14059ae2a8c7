"""The choice among the addresses of a node. No test here sends a packet."""

from __future__ import annotations

from ipaddress import ip_interface

import pytest

from holon_actors.mesh.discovery.zeroconf_addresses import (
    choose_address,
    explain_unreachable,
    find_missing,
    list_announced,
    read_own_addresses,
)

LOOPBACK = "127.0.0.1"
OWN = [ip_interface(text) for text in ("127.0.0.1/8", "192.168.1.9/24", "fd00::9/64", "fe80::9/64")]


@pytest.mark.parametrize(
    ("announced", "interface", "chosen"),
    [
        (["10.1.0.1", "192.168.1.5"], "192.168.1.9", "192.168.1.5"),
        ([LOOPBACK, "192.168.1.5"], "192.168.1.9", "192.168.1.5"),
        (["10.1.0.1", "fd00::1"], "fd00::9", "fd00::1"),
        (["fd00::1", "192.168.1.5"], "fd00::9", "192.168.1.5"),
        (["10.1.0.1", "fe80::1%2"], "fe80::9", "fe80::1%2"),
        ([LOOPBACK, "172.16.0.2", "172.16.0.1"], "192.168.1.9", "172.16.0.1"),
    ],
)
def test_a_node_is_dialled_in_a_network_of_this_machine_if_possible(announced, interface, chosen):
    assert choose_address(announced, [interface], OWN) == chosen


@pytest.mark.parametrize("interface", [LOOPBACK, "192.168.1.9"])
@pytest.mark.parametrize(
    "announced",
    [[LOOPBACK], ["0.0.0.0"], ["192.168.1.9"], [LOOPBACK, "192.168.1.9"], ["fe80::9%2"]],
)
def test_a_node_of_this_machine_is_dialled_at_its_first_address(announced, interface):
    assert choose_address(announced, [interface], OWN) == announced[0]


@pytest.mark.parametrize("announced", [["192.168.1.5"], [LOOPBACK, "192.168.1.5"], ["fd00::1"]])
def test_a_watcher_on_loopback_skips_other_machines(announced):
    assert choose_address(announced, [LOOPBACK, "::1"], OWN) is None


def test_an_address_is_announced_without_its_zone():
    assert list_announced("build-7", ["fe80::9%eth0", LOOPBACK]) == ["fe80::9", LOOPBACK]


@pytest.mark.parametrize(
    ("host", "interface", "remedy"),
    [(LOOPBACK, "192.168.1.9", "bind="), ("build-7", "0.0.0.0", "interfaces=")],
)
def test_an_address_that_others_cannot_dial_is_explained(host, interface, remedy):
    problem = explain_unreachable(list_announced(host, [interface]), [interface])
    assert interface in problem
    assert remedy in problem


@pytest.mark.parametrize(
    ("announced", "interfaces"),
    [([LOOPBACK], [LOOPBACK]), ([LOOPBACK, "192.168.1.9"], [LOOPBACK, "192.168.1.9"])],
)
def test_an_address_that_suits_its_interfaces_needs_no_warning(announced, interfaces):
    assert explain_unreachable(announced, interfaces) is None


def test_only_the_interfaces_that_the_machine_lacks_are_missing():
    interfaces = ["127.0.0.2", "192.168.1.9", "192.168.1.5", "fe80::9%eth0", "fd00::5"]
    assert find_missing(interfaces, OWN) == ["192.168.1.5", "fd00::5"]


def test_the_addresses_of_this_machine_have_their_networks():
    assert ip_interface("127.0.0.1/8") in read_own_addresses()
