"""IP addresses with ports, as text."""

from ipaddress import ip_address


def tcp_url(host: str, port: int) -> str:
    """Return the endpoint of a port at a host."""
    return f"tcp://[{host}]:{port}" if ":" in host else f"tcp://{host}:{port}"


def split_host_port(text: str, port: int) -> tuple[str, int]:
    """Return the parts of `127.0.0.1:5353`, `[::1]:5353` or an IP address alone, which has `port`.
    Raises `ValueError` if it is none of these.
    """
    host, colon, digits = text.rpartition(":")
    is_bare_ipv6 = ":" in host and not host.endswith("]")
    if not colon or is_bare_ipv6:
        host = text
        digits = str(port)
    address = str(ip_address(host.removeprefix("[").removesuffix("]")))
    if not (digits.isascii() and digits.isdigit() and 0 < int(digits) < 65536):
        raise ValueError(f"{text!r} has no port from 1 to 65535")
    return address, int(digits)
