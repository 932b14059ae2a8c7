"""The jobs of agents that Holon 0.4.0 has stored still replay."""

from importlib import import_module
from pathlib import Path

import pytest

from holon_actors.integrations.openai_agents import durable
from holon_actors.testing import check_replay

SAVED = Path(__file__).with_name("release_0_4")


@pytest.fixture
def jobs(monkeypatch):
    monkeypatch.syspath_prepend(SAVED)
    return import_module("jobs")


def test_the_jobs_replay_with_the_same_code(jobs):
    check_replay(SAVED, jobs.all_jobs())


def test_a_job_of_the_recipe_for_openai_agents_replays_with_the_integration(jobs):
    check_replay(SAVED / "openai_agents.json", jobs.all_jobs(durable))
