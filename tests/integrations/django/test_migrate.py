"""What `migrate` creates, with the settings for the store's schema."""

from __future__ import annotations

import pytest

from tests.integrations.django.kit import Project

PROGRAM = """
import django, pytest, settings
from django.core.management import call_command
from django.test import override_settings
from holon_actors.errors import ConfigError

class Router:
    def allow_migrate(self, database, app_label, **hints):
        return app_label != "holon"

settings.HOLON = {"SCHEMA": "Our jobs", "CREATE": False}
django.setup()
from holon_actors.integrations.django import jobs
"""
ROUTED_AWAY = """
with override_settings(DATABASE_ROUTERS=[Router()]):
    call_command("migrate")
with pytest.raises(ConfigError, match="there is no store"):
    jobs.count()
"""
MIGRATE = """
call_command("migrate")
with django.db.transaction.atomic():
    job = jobs.submit("report")
jobs.describe(job.id)
"""


@pytest.mark.services("postgres")
def test_only_migrate_creates_and_completes_the_store_in_its_schema(postgres, postgres_url):
    project = Project.ledger(postgres_url)
    project.run("-c", PROGRAM + ROUTED_AWAY + MIGRATE)
    postgres.sql('DROP VIEW "Our jobs".holon_jobs', postgres_url)
    project.run("-c", PROGRAM + MIGRATE)
    assert postgres.sql('SELECT flow FROM "Our jobs".holon_jobs', postgres_url) == [("report",)] * 2


@pytest.mark.system
def test_the_same_settings_work_with_sqlite(tmp_path):
    Project.ledger(str(tmp_path / "ledger.db")).run("-c", PROGRAM + MIGRATE)
    assert (tmp_path / "holon.db").exists()
