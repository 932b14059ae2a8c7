"""How a consumer reads the headers of a record."""

import pytest

from holon_actors import flow
from holon_actors.integrations.consuming.settings import ConsumerSettings
from holon_actors.integrations.consuming.source import Message


@pytest.mark.parametrize("header", ["120", "120s", "2m", "2M", "PT2M", "2MIN", "120000MS"])
def test_a_record_writes_its_timeout_like_a_request(header: str) -> None:
    settings = ConsumerSettings.of(
        flow(abs),
        owner="test",
        format="json",
        concurrency=1,
        max_attempts=1,
        timeout=300.0,
        priority="normal",
        output=None,
        letters=None,
        halts=False,
    )
    message = Message("orders", "0", b"1", None, headers={"request-timeout": header})
    assert settings.call_of(message).timeout == 120
