"""The file for `holon node` that makes a host of plain keyed actors."""

from holon_actors import Actor, handler


class Room(Actor):
    def __init__(self, key):
        self.key = key

    @handler
    def say(self) -> None:
        pass


def setup(system):
    system.cluster.host(Room)


def list_host_arguments(name):
    """Return the command line that starts such a host."""
    return ["node", __file__, f"--setup={__file__}:setup", "--port=0", f"--name={name}"]
