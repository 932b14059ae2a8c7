"""A DNS server with a zone that tests change, by UDP and TCP on one loopback port."""

from __future__ import annotations

import errno
from collections import Counter
from collections.abc import Iterable
from typing import Any

from dnslib import QTYPE, RCODE, RR, SRV, A
from dnslib.server import BaseResolver, DNSLogger, DNSServer

from holon_actors.mesh import NodeAddress
from tests.support.waiting import until

__all__ = ["HOST", "SERVICE", "DnsServer"]

HOST = "calc.services.local."
SERVICE = f"_holon._tcp.{HOST}"
UDP_MAX = 512


class DnsServer(BaseResolver):  # type: ignore[misc]
    """Answers from `records`, by name and kind. `rcode` other than 0 is the answer to all."""

    def __init__(self) -> None:
        self.records: dict[tuple[str, str], list[RR]] = {}
        self.rcode = 0
        self.silent = False
        self.refused: set[tuple[str, str]] = set()  # the names and kinds that it does not serve
        self.asked: Counter[str] = Counter()  # by protocol, and by name
        self._servers = self._bound()
        self.port: int = self._servers[0].server.server_address[1]
        for server in self._servers:
            server.start_thread()

    def _bound(self) -> list[Any]:
        """Return servers for TCP and UDP. A number that is free for one may be taken for the other,
        far more often for TCP.
        """
        log = DNSLogger(log="-request,-reply,-truncated,-error", prefix=False)
        while True:
            tcp = DNSServer(self, address="127.0.0.1", port=0, tcp=True, logger=log)
            port = tcp.server.server_address[1]
            try:
                return [tcp, DNSServer(self, address="127.0.0.1", port=port, logger=log)]
            except OSError as error:
                tcp.server.server_close()
                if error.errno != errno.EADDRINUSE:
                    raise

    def resolve(self, request: Any, handler: Any) -> Any:
        name, kind = str(request.q.qname).lower(), QTYPE[request.q.qtype]
        self.asked.update([handler.protocol, name])
        reply = request.reply()
        if self.silent:
            raise ConnectionError  # no answer at all
        if self.rcode:
            reply.header.rcode = self.rcode
        elif (name, kind) in self.refused:
            reply.header.rcode = RCODE.REFUSED
        elif not any(known == name for known, _ in self.records):
            reply.header.rcode = RCODE.NXDOMAIN
        else:
            reply.add_answer(*self.records.get((name, kind), ()))
        if handler.protocol == "udp" and len(reply.pack()) > UDP_MAX:
            reply = request.reply()
            reply.header.tc = 1
        return reply

    def have(self, name: str, kind: str, *data: Any, ttl: int = 0) -> None:
        """Have these records for a name, and no others of their kind."""
        records = [RR(name, getattr(QTYPE, kind), rdata=each, ttl=ttl) for each in data]
        self.records = self.records | {(name, kind): records}

    def have_nodes(self, nodes: Iterable[NodeAddress], ttl: int = 0) -> None:
        """Have an SRV record for each node, all at one host."""
        self.have("node.test.", "A", A("127.0.0.1"))
        ports = [int(node.url.rpartition(":")[2]) for node in nodes]
        self.have(SERVICE, "SRV", *(SRV(0, 10, port, "node.test.") for port in ports), ttl=ttl)

    def reset(self) -> None:
        """Know no names, and answer."""
        self.records, self.rcode, self.silent = {}, 0, False
        self.refused = set()
        self.asked.clear()

    async def wait_asked(self) -> None:
        """Wait for one more question."""
        before = self.asked.total()
        await until(lambda: self.asked.total() > before)

    def close(self) -> None:
        for server in self._servers:
            server.stop()
            server.server.server_close()
