import logging

import pytest

from holon_actors.actors.keyed import fence, idleness, router, service


@pytest.fixture
def keyed_log(caplog, monkeypatch):
    """Return `caplog` with the warnings of keyed actors, whose loggers a simulation would mute."""
    for module in (fence, idleness, router, service):
        monkeypatch.setattr(module, "_logger", logging.getLogger(__name__))
    return caplog
