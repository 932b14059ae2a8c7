import logging

import pytest

from holon_actors.actors.keyed import fence, service, store_hosts
from holon_actors.stored.for_engines import calls
from holon_actors.stored.inbox import inbox_reader
from holon_actors.stored.turns import runner, shell
from holon_actors.stored.writes import key_services, key_state, outbox, recorder

_MODULES = (
    calls,
    inbox_reader,
    key_services,
    key_state,
    outbox,
    recorder,
    runner,
    shell,
    fence,
    service,
    store_hosts,
)


@pytest.fixture
def stored_log(caplog, monkeypatch):
    """Return `caplog` with the log of stored actors, whose loggers a simulation would mute."""
    for module in _MODULES:
        monkeypatch.setattr(module, "_logger", logging.getLogger(__name__))
    return caplog
