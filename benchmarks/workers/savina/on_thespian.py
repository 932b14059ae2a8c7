"""The workloads on Thespian's `simpleSystemBase`. Its actors cannot ask, so banking is missing."""

from typing import Any

from thespian.actors import Actor, ActorExitRequest, ActorSystem

from benchmarks.workers.savina.workloads import (
    FIBONACCI_INDEX,
    HOPS,
    LEAVES,
    LINKS,
    NUMBERS,
    PEERS,
    PING_TARGETS,
    PINGS,
    serve_workloads,
)


class Counter(Actor):
    total = 0

    def receiveMessage(self, message: Any, sender: Any) -> None:  # noqa: N802
        match message:
            case "add", number:
                self.total += number
            case "report":
                self.send(sender, ("part", self.total))


class Link(Actor):
    def receiveMessage(self, message: Any, sender: Any) -> None:  # noqa: N802
        match message:
            case "token", hops_left if hops_left:
                self.send(self.successor, ("token", hops_left - 1))
            case "token", 0:
                self.send(self.parent, ("part", self.position))
            case "join", position, successor:
                self.parent = sender
                self.position = position
                self.successor = successor


class Peer(Actor):
    pongs = 0

    def receiveMessage(self, message: Any, sender: Any) -> None:  # noqa: N802
        match message:
            case "ping":
                self.send(sender, "pong")
            case "pong":
                self.pongs += 1
                if self.pongs < PINGS:
                    self.send(self.targets[self.pongs], "ping")
                else:
                    self.send(self.parent, ("part", self.pongs))
            case "begin", targets:
                self.parent = sender
                self.targets = targets
                self.send(targets[0], "ping")


class Branch(Actor):
    """Starts a workload or a part of one, and adds up what its children report."""

    missing = 1
    total = 0

    def receiveMessage(self, message: Any, sender: Any) -> None:  # noqa: N802
        match message:
            case "part", part:
                self.total += part
                self.missing -= 1
                if not self.missing:
                    self.finish(self.total)
            case method, arguments:
                self.parent = sender
                getattr(self, method)(*arguments)

    def finish(self, total: int) -> None:
        self.send(self.parent, ("part", total))
        self.send(self.myAddress, ActorExitRequest())

    def start_counting(self) -> None:
        counter = self.createActor(Counter)
        for number in range(NUMBERS):
            self.send(counter, ("add", number))
        self.send(counter, "report")

    def start_ring(self) -> None:
        links = [self.createActor(Link) for _ in range(LINKS)]
        for position, link in enumerate(links):
            self.send(link, ("join", position, links[(position + 1) % LINKS]))
        self.send(links[0], ("token", HOPS))

    def start_big(self) -> None:
        self.missing = PEERS
        peers = [self.createActor(Peer) for _ in range(PEERS)]
        for peer, targets in zip(peers, PING_TARGETS, strict=True):
            self.send(peer, ("begin", [peers[target] for target in targets]))

    def start_fibonacci(self, index: int = FIBONACCI_INDEX) -> None:
        if index <= 2:
            self.finish(1)
            return
        self.missing = 2
        self.send(self.createActor(Branch), ("start_fibonacci", (index - 1,)))
        self.send(self.createActor(Branch), ("start_fibonacci", (index - 2,)))

    def start_skynet(self, first: int = 0, leaves: int = LEAVES) -> None:
        if leaves == 1:
            self.finish(first)
            return
        self.missing = 10
        for start in range(first, first + leaves, leaves // 10):
            self.send(self.createActor(Branch), ("start_skynet", (start, leaves // 10)))


def run(name: str) -> int:
    # A system keeps its dead actors, which would slow down the later runs.
    system = ActorSystem("simpleSystemBase", logDefs=False, transientUnique=True)
    method = f"start_{name.removesuffix('-async')}"
    _, result = system.ask(system.createActor(Branch), (method, ()))
    system.shutdown()
    return result


if __name__ == "__main__":
    serve_workloads(run)
