"""Which store the settings choose. None of these databases is connected to."""

from pathlib import Path

import django
import pytest
from django.conf import settings
from django.core.checks import run_checks
from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from django.test import override_settings
from psycopg.conninfo import conninfo_to_dict

from holon_actors.integrations.django import jobs
from holon_actors.integrations.django.store_settings import project_store
from holon_actors.runtime.django_calls import default_concurrency

SQLITE, POSTGRES = "django.db.backends.sqlite3", "django.db.backends.postgresql"
ODD = "a b@c/d?e&f%g+é"
IMMEDIATE = {"transaction_mode": "IMMEDIATE"}
DATABASES = {
    "orders": {"ENGINE": SQLITE, "NAME": ":memory:"},
    "default": {"ENGINE": SQLITE, "NAME": ":memory:"},
    "file": {"ENGINE": SQLITE, "NAME": Path("/srv/shop/db.sqlite3"), "OPTIONS": IMMEDIATE},
    "uri": {"ENGINE": SQLITE, "NAME": "file:/srv/shop/db.sqlite3?mode=rw", "OPTIONS": IMMEDIATE},
    "tcp": {"ENGINE": POSTGRES, "NAME": "shop", "HOST": "127.0.0.1", "PORT": 1},
    "odd": {
        "ENGINE": POSTGRES,
        **dict.fromkeys(["NAME", "USER", "PASSWORD"], ODD),
        "HOST": "/srv/shop",
        "OPTIONS": {"pool": False, "assume_role": "the owner", "options": "-c search_path=a"},
    },
}
settings.configure(DATABASES=DATABASES, INSTALLED_APPS=["holon_actors.integrations.django"])
django.setup()


def store_of(**chosen):
    with override_settings(HOLON=chosen):
        assert run_checks() == []
        return project_store()


@pytest.mark.parametrize("alias", ["file", "uri"])
def test_the_store_is_beside_a_sqlite_file(alias):
    assert store_of(DATABASE=alias).address == "/srv/shop/holon.db"


def test_the_store_has_the_login_and_the_libpq_options_of_its_database():
    assert conninfo_to_dict(store_of(DATABASE="odd").address) == {
        **dict.fromkeys(["dbname", "user", "password"], ODD),
        "host": "/srv/shop",
        "options": r"-c search_path=a -c role=the\ owner",
    }


def test_an_address_joins_the_transactions_of_the_database_that_it_names():
    store = store_of(STORE="postgresql://127.0.0.1:1/shop")
    assert (store.alias, store.is_in_database) == ("tcp", True)
    assert not store_of(STORE="postgresql://127.0.0.1:1/jobs").is_in_database


def test_another_store_waits_for_the_commit_of_default(tmp_path):
    with override_settings(HOLON={"STORE": tmp_path / "jobs.db"}):
        with transaction.atomic():
            jobs.submit("later")
            assert jobs.count() == 0
        assert jobs.count() == 1


@pytest.mark.parametrize(
    ("chosen", "message"),
    [
        ({}, "neither PostgreSQL nor a SQLite file"),
        ("jobs.db", "HOLON is a str"),
        ({"store": "jobs.db"}, "has the keys"),
        ({"STORE": "jobs.db", "DATABASE": "file"}, "has the keys"),
        ({"STORE": None}, "expected a path"),
        ({"DATABASE": "jobs"}, "DATABASES has only"),
    ],
)
def test_invalid_settings_fail_the_system_check_and_each_call(chosen, message):
    with override_settings(HOLON=chosen):
        (error,) = run_checks()
        assert message in error.msg
        with pytest.raises(ImproperlyConfigured, match=message):
            jobs.submit("any")


@pytest.mark.parametrize("rolled_back", [None, "default", "orders"])
@pytest.mark.parametrize("aliases", [("default", "orders"), ("orders", "default")])
def test_a_submit_waits_for_the_commits_of_all_databases(aliases, rolled_back, tmp_path):
    with override_settings(HOLON={"STORE": tmp_path / "jobs.db"}):
        with transaction.atomic(aliases[0]):
            with transaction.atomic(aliases[1]):
                jobs.submit("later")
                if rolled_back:
                    transaction.set_rollback(True, rolled_back)
            assert jobs.count() == 0
        assert jobs.count() == (rolled_back is None)


@pytest.mark.parametrize(
    ("pool", "size"), [(False, 16), (True, 4), ({"min_size": 2}, 2), ({"max_size": 30}, 30)]
)
def test_the_concurrency_follows_the_pool(pool, size, monkeypatch):
    monkeypatch.setitem(DATABASES["default"], "OPTIONS", {"pool": pool})
    assert default_concurrency() == size


def test_a_sqlite_file_with_deferred_transactions_gets_a_warning(monkeypatch):
    monkeypatch.setitem(DATABASES["file"], "OPTIONS", {})
    with override_settings(HOLON={"DATABASE": "file"}):
        (warning,) = run_checks()
    assert '"transaction_mode": "IMMEDIATE" to DATABASES["file"]' in warning.hint
