"""The tests of a Django application, which `test_plugin.py` runs in a pytest of their own."""

import django
import pytest
from django.apps import apps
from django.conf import settings

from holon_actors import flow

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth"],
)
django.setup()
groups = apps.get_model("auth.Group").objects


@flow
def add_group(name: str) -> int:
    groups.create(name=name)
    return groups.count()


@pytest.mark.django_db
@pytest.mark.parametrize("name", ["editors", "authors"])
def test_a_step_sees_the_rows_of_its_own_test_only(holon_engine, name):
    groups.create(name="admins")
    assert holon_engine(flows=[add_group]).execute(add_group, name, delay="1d") == 2
