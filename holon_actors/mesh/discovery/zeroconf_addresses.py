"""Which addresses a node announces by multicast DNS, and which of them a watcher dials.

A discovery's *interfaces* are the addresses of this machine on which it sends and listens. A node
on several networks announces all its addresses on each, so a watcher has to choose.
"""

import socket
from collections.abc import Sequence
from ipaddress import IPv4Interface, IPv6Interface, ip_address, ip_interface

import psutil

# An address of this machine, with its network.
OwnAddress = IPv4Interface | IPv6Interface


def list_announced(host: str, interfaces: Sequence[str]) -> list[str]:
    """Return the addresses of a node. The name of a host means little to others, who may not be
    able to look it up: the node is then at the interfaces that it is announced on.
    """
    try:
        addresses = [str(ip_address(host))]
    except ValueError:
        addresses = list(interfaces)
    return [_without_zone(address) for address in addresses]


def explain_unreachable(announced: Sequence[str], interfaces: Sequence[str]) -> str | None:
    """Return why the machines that hear of a node cannot reach it, or None if they can."""
    if is_only_loopback(interfaces) or any(map(_is_external, announced)):
        return None
    remedy = "name this machine's own address in interfaces="
    if is_only_loopback(announced):
        remedy = 'let the node listen in that network, as with bind="tcp://0.0.0.0:PORT"'
    return (
        f"it is announced on {', '.join(interfaces)} with the address {', '.join(announced)},"
        f" which other machines cannot dial; {remedy}"
    )


def choose_address(
    announced: Sequence[str], interfaces: Sequence[str], own: Sequence[OwnAddress]
) -> str | None:
    """Return the address at which to dial a node, or None if the watcher does not look for it."""
    addresses = sorted(announced, key=lambda address: (":" in address, address))  # IPv4 is first.
    external = [address for address in addresses if _is_external(address)]
    if not external or any(_is_own(address, own) for address in external):
        return addresses[0]  # The node runs here, and a router without keys dials only loopback.
    if is_only_loopback(interfaces):
        # Linux gives a socket the packets of every network in which any program has joined the
        # multicast group, as Avahi does. So this watcher can hear other machines.
        return None
    for address in external:
        if any(ip_address(address) in own_address.network for own_address in own):
            return address
    return external[0]


def find_missing(interfaces: Sequence[str], own: Sequence[OwnAddress]) -> list[str]:
    """Return the interfaces that are no addresses of this machine."""
    return [
        interface
        for interface in interfaces
        if not (is_only_loopback([interface]) or _is_own(interface, own))
    ]


def read_own_addresses() -> list[OwnAddress]:
    """Return the present addresses of this machine."""
    try:
        addresses_by_adapter = psutil.net_if_addrs()
    except OSError:  # A sandbox may forbid the netlink socket that this needs.
        return []
    own = []
    for adapter_addresses in addresses_by_adapter.values():
        for entry in adapter_addresses:
            if entry.family not in (socket.AF_INET, socket.AF_INET6):
                continue
            address = _without_zone(entry.address)
            if entry.netmask is not None:  # Windows reports none for IPv6.
                address += f"/{int(ip_address(entry.netmask)).bit_count()}"
            own.append(ip_interface(address))
    return own


def is_only_loopback(addresses: Sequence[str]) -> bool:
    """Return whether all addresses are loopback addresses."""
    return all(ip_address(address).is_loopback for address in addresses)


def _is_external(address: str) -> bool:
    """Return whether an address means the same machine to other machines."""
    parsed = ip_address(address)
    return not (parsed.is_loopback or parsed.is_unspecified)


def _is_own(address: str, own: Sequence[OwnAddress]) -> bool:
    parsed = ip_address(_without_zone(address))
    return any(parsed == own_address.ip for own_address in own)


def _without_zone(address: str) -> str:
    """Remove the zone from an address such as `fe80::1%eth0`. It has a meaning only here."""
    return address.partition("%")[0]
