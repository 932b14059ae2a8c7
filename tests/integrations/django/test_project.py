"""Runs the tests in `project/`, with each Django and each database."""

import pytest

from tests.integrations.django.kit import LEDGER, Project, each_django_and_database

pytestmark = [pytest.mark.system, pytest.mark.timeout(300)]


def test_the_settings_choose_the_store():
    Project(LEDGER).run_tests("check_settings.py")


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
