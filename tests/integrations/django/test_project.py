"""Runs the tests in `project/`, with each Django and each database."""

import pytest

from tests.integrations.django.kit import LEDGER, Project, each_django_and_database

pytestmark = [pytest.mark.system, pytest.mark.timeout(300), pytest.mark.matrix]


def test_the_settings_choose_the_store():
    Project(LEDGER).run_tests("check_settings.py")


@pytest.mark.full
@pytest.mark.parametrize("django", ["installed", "5.2"])
def test_tasks_have_options_schedules_and_fakes(django, tmp_path):
    Project.ledger(str(tmp_path / "db"), django).run_tests("check_tasks.py", with_plugins=True)


@pytest.mark.full
def test_jobs_check_knows_the_tasks_of_all_queues(tmp_path):
    project = Project.ledger(str(tmp_path / "db"))
    project.run("manage.py", "shell", "-c", "from ledger import tasks; tasks.crash_once.enqueue()")
    for more in (["--timeout", "60"], ["ledger/tasks.py"]):
        assert "flow-missing" not in project.run("manage.py", "holon", "jobs", "check", *more)


def test_a_process_that_a_worker_starts_knows_the_tasks_of_views(tmp_path):
    (tmp_path / "pages.py").write_text("from ledger.tasks import task\n@task\ndef render(): ...")
    program = f"""
import os, sys, settings
from holon_actors.integrations.django.worker_file import holon_durable_file
sys.path.append({str(tmp_path)!r})
settings.ROOT_URLCONF = "pages"
os.environ.update(DJANGO_SETTINGS_MODULE="settings", HOLON_DJANGO_QUEUES='["default"]')
print(*(each.label for each in holon_durable_file([]).flows))
"""
    assert "pages.render" in Project.ledger(str(tmp_path / "db")).run("-c", program).split()


@each_django_and_database
def test_workers_run_the_jobs_and_tasks_of_a_project(django, store_url):
    Project.ledger(store_url, django).run_tests("check_workers.py")


@each_django_and_database
def test_the_tests_of_a_project_never_use_its_store(django, store_url, tmp_path, request):
    Project.ledger(store_url, django).run_tests("check_testing.py", with_plugins=True)
    assert not (tmp_path / "holon.db").exists()
    if store_url.startswith("postgresql"):
        postgres = request.getfixturevalue("postgres")
        assert postgres.sql("select to_regclass('holon_rows')", store_url) == [(None,)]
