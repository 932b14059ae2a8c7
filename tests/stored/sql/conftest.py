import pytest

from holon_actors.stored.sql import fill, keeper


@pytest.fixture
def _quick_polls(monkeypatch):
    """Let hosts on real time notice a change of their table soon."""
    monkeypatch.setattr(keeper, "_POLL_S", 0.04)
    monkeypatch.setattr(fill, "_RETRY_S", 0.04)
