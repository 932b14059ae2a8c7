"""Lets the open `TestEngine` take over the stored actors of its process.

While one is open, a new host uses the test's store in place of its own. The first host of a name
has all its keys, and the callers of all systems reach it without a link.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


class TestHosts(Protocol):
    """The hosts of one test. `system` is that of its engine."""

    system: ActorSystem
    store: Any  # This package imports no storage.

    def find_system(self, name: str) -> ActorSystem | None:
        """Return the system that hosts a name, or None."""


hosts: TestHosts | None = None  # A plain attribute costs the message of a client no call.


def use_hosts(test_hosts: TestHosts | None) -> None:
    """Take the stored actors of this process over, or end that."""
    global hosts  # noqa: PLW0603
    hosts = test_hosts
