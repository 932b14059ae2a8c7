"""Runs the tests in `admin_project/`."""

import pytest

from tests.integrations.django.kit import LEDGER, Project, each_django_and_database
from tests.viz.dashboard.browser import missing
from tests.viz.dashboard.test_store_page import REQUIRED

pytestmark = pytest.mark.timeout(300)


def run_tests(selected, database, django="installed"):
    project = Project(LEDGER.with_name("admin_project"), django, LEDGER_DATABASE=database)
    options = "-q", "--tb=short", "-p", "no:cacheprovider", "-p", "django"
    project.run("-m", "pytest", *options, "-k", selected, "check_admin.py")


@pytest.mark.matrix("6-postgres")
@pytest.mark.system
@each_django_and_database
def test_the_admin_shows_and_changes_jobs(django, store_url):
    run_tests("not browser", store_url, django)


@pytest.mark.full
@pytest.mark.services("browser")
@pytest.mark.skipif(missing() is not None and not REQUIRED, reason=missing() or "")
def test_the_admin_works_in_a_browser(tmp_path):
    run_tests("browser", str(tmp_path / "site.db"))
