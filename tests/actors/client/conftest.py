import pytest

from holon_actors import blocking
from tests.actors.client.log import Log
from tests.actors.kit import PATIENT


@pytest.fixture
def host():
    """Yield a cluster of one, which hosts `Log` in a thread of this process."""
    with blocking.ActorSystem("host", bind="tcp://127.0.0.1:0", **PATIENT) as system:
        system.cluster.host(Log)
        yield system


@pytest.fixture
def seed(host):
    return f"tcp://{host.endpoint}"
