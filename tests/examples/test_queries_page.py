"""The examples of "Query stored actors" run on both databases, also after they add a column."""

import os
import subprocess
import sys
from datetime import UTC, datetime

import pytest

from tests.examples.pages import REPOSITORY, blocks
from tests.stored.sql.wallets import hosting, make_wallet

pytestmark = pytest.mark.system

BLOCKS = [block for block in blocks() if block.page in ("docs/queries.md", "docs/sql-details.md")]
FILES = {block.saved_as: block.text for block in BLOCKS if block.saved_as}
(MODELS,) = [block.text for block in BLOCKS if "models.Model" in block.text]
(TIME_FIELD,) = [block.text for block in BLOCKS if "class StoredTimeField" in block.text]
WAIT_FOR_THE_FILL = """
        from tests.stored.sql.wallets import wait_for_columns
        await wait_for_columns(os.environ["STORE"], "leader_user", table="holon_state_auction")
"""
DJANGO = """
import os, django, sqlalchemy
from django.conf import settings

url = sqlalchemy.make_url(os.environ["DATABASE"])
database = {"NAME": url.database, "USER": url.username, "PASSWORD": url.password, "HOST": url.host}
engine = "postgresql" if url.host else "sqlite3"
database |= {"ENGINE": f"django.db.backends.{engine}", "PORT": url.port}
settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["market"], TIME_ZONE="UTC")
django.setup()
"""
LISTS = """
from market.models import list_page, sum_cents

print([lot.key for lot in list_page()], [lot.leader_user for lot in list_page(400, "print")])
print(sum_cents())
"""
TIMED_MODEL = """
class Wallet(models.Model):
    key = models.TextField(primary_key=True)
    at = StoredTimeField(null=True)

    class Meta:
        managed = False
        db_table = "holon_state_wallet"
"""
TIMED_QUERIES = """
from datetime import UTC, datetime, timedelta, timezone
from django.db.models import DateTimeField
from django.db.models.functions import TruncHour
from market.models import Wallet

noon = datetime(2030, 1, 1, 13, tzinfo=timezone(timedelta(hours=1)))
late = noon + timedelta(microseconds=5)
wallets = Wallet.objects.annotate(hour=TruncHour("at", output_field=DateTimeField()))
for lookup, value in [
    ("at", noon), ("at", late), ("at", None), ("at__gt", noon), ("at__lte", noon),
    ("at__in", [noon, late]), ("at__range", (noon, noon)), ("at__year", 2030), ("hour", noon),
]:
    print(lookup, *[wallet.key for wallet in wallets.filter(**{lookup: value}).order_by("key")])
print(wallets.get(key="noon").at == noon)
"""
TIMED_RESULTS = """\
at noon
at late
at none
at__gt late
at__lte noon
at__in late noon
at__range noon
at__year late noon
hour late noon
True
"""


@pytest.fixture
def run(store_url, tmp_path):
    """Runs a program with the addresses of the store, and returns its output."""
    database = f"sqlite:///{store_url}"
    if "://" in store_url:
        database = store_url.replace("postgresql:", "postgresql+psycopg:")
    environment = os.environ | {"STORE": store_url, "DATABASE": database}
    environment["PYTHONPATH"] = f"{REPOSITORY}{os.pathsep}{REPOSITORY / 'transports'}"

    def run_program(program):
        (tmp_path / "program.py").write_text(program)
        command = [sys.executable, "program.py"]
        options = {"cwd": tmp_path, "env": environment, "capture_output": True, "text": True}
        ended = subprocess.run(command, check=False, **options)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

    return run_program


def test_the_examples_run(run, tmp_path):
    run(FILES["auctions.py"])
    assert run(FILES["signup.py"]) == "taken\n"

    next_release = FILES["auctions.py"].replace('"cents"]', '"cents", "leader.user"]')
    run(next_release.replace("\n\nasyncio.run", WAIT_FOR_THE_FILL + "\n\nasyncio.run"))
    lists = FILES["lists.py"].replace('"key"),', '"key"), sa.column("leader_user"),')
    lists += "    print(connection.scalar(sa.select(lots.c.leader_user).limit(1)))\n"
    assert run(lists) == "[(400, 'bust'), (400, 'print')] [(900, 'vase')] 1700\nada\n"

    (tmp_path / "market").mkdir()
    new_field = "    leader_user = models.TextField(null=True)\n\n    class Meta"
    (tmp_path / "market/models.py").write_text(MODELS.replace("\n    class Meta", new_field))
    assert run(DJANGO + LISTS) == "['bust', 'print'] ['ada']\n1700\n"


async def test_the_field_for_times_compares_whole_seconds(run, store_url, tmp_path):
    noon = datetime(2030, 1, 1, 12, tzinfo=UTC)
    times = {"noon": noon, "late": noon.replace(microsecond=5), "none": None}
    timed = make_wallet(["at"], fields=[("at", datetime | None, None)])
    async with hosting(store_url, timed) as host:
        for key, at in times.items():
            await host.put(key, cents=1, at=at)
    (tmp_path / "market").mkdir()
    (tmp_path / "market/models.py").write_text(f"{MODELS}\n{TIME_FIELD}\n{TIMED_MODEL}")
    assert run(DJANGO + TIMED_QUERIES) == TIMED_RESULTS
