"""Django's ORM in flows, steps and entities, in a project that has not installed Holon's app."""

import os
import subprocess
import sys
from pathlib import Path
from urllib.parse import urlsplit

import pytest

pytestmark = [pytest.mark.services("postgres"), pytest.mark.matrix]

SETTINGS = """
DEBUG = True
INSTALLED_APPS = ["django.contrib.contenttypes"]
DATABASES = {{"default": {{
    "ENGINE": "django.db.backends.postgresql", "NAME": {0.path!r}[1:], "HOST": {0.hostname!r},
    "PORT": {0.port}, "USER": {0.username!r}, "PASSWORD": {0.password!r},
}}}}
"""


@pytest.mark.parametrize(
    "scenario",
    [
        "connections_close_after_each_call",
        "a_persistent_connection_is_kept_until_its_health_check_fails",
        "a_fallback_gets_a_new_connection_and_a_stage_keeps_its_cursor",
        "each_async_call_has_a_thread_whose_connections_close",
        "a_cancelled_call_closes_its_connection_when_its_thread_is_free",
        "a_worker_process_has_the_models_and_the_database_of_the_engine",
        "a_burst_of_jobs_needs_few_connections",
        "no_connection_closes_inside_atomic",
        "a_simulated_job_gets_the_messages_of_a_validation_error",
    ],
)
def test_the_orm_works_as_in_a_view(scenario, postgres_url, tmp_path):
    (tmp_path / "settings.py").write_text(SETTINGS.format(urlsplit(postgres_url)))
    path = os.pathsep.join(map(str, (tmp_path, Path(__file__).parents[3])))
    ran = subprocess.run(
        [sys.executable, Path(__file__).with_name("without_app.py"), scenario],
        env=os.environ | {"PYTHONPATH": path, "DJANGO_SETTINGS_MODULE": "settings"},
        capture_output=True,
        text=True,
        timeout=55,
    )
    assert ran.returncode == 0, ran.stderr
