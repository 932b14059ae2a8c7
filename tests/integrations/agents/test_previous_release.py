"""The jobs of openai-agents continue after an upgrade, and after a rollback."""

import pytest

from tests.support.last_release import THIS_VERSION

pytestmark = [pytest.mark.system, pytest.mark.full]


@pytest.mark.timeout(600)
def test_each_release_finishes_the_job_of_the_other(previous_release, tmp_path, monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    worker = "tests.integrations.agents.cloned_agent", str(tmp_path / "store.db")
    previous_release.run(*worker, "", "first", timeout_s=180)
    expected = "price, 3 3 in 3 requests, price, mail, "
    assert THIS_VERSION.run(*worker, "first", "second", timeout_s=180) == expected
    assert previous_release.run(*worker, "second", "third", timeout_s=180) == expected
