"""The examples of "Query stored actors" run on both databases, also after they add a column."""

import os
import subprocess
import sys

import pytest

from tests.examples.pages import REPOSITORY, blocks

pytestmark = pytest.mark.system

BLOCKS = [block for block in blocks() if block.page == "docs/queries.md"]
FILES = {block.saved_as: block.text for block in BLOCKS if block.saved_as}
(MODELS,) = [block.text for block in BLOCKS if "models.Model" in block.text]
WAIT_FOR_THE_FILL = """
        from tests.durable.stored.sql.wallets import wait_for_columns
        await wait_for_columns(os.environ["STORE"], "leader_user", table="holon_state_auction")
"""
DJANGO = """
import os, django, sqlalchemy
from django.conf import settings

url = sqlalchemy.make_url(os.environ["DATABASE"])
database = {"NAME": url.database, "USER": url.username, "PASSWORD": url.password, "HOST": url.host}
engine = "postgresql" if url.host else "sqlite3"
database |= {"ENGINE": f"django.db.backends.{engine}", "PORT": url.port}
settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["market"])
django.setup()
from market.models import list_page, sum_cents

print([lot.key for lot in list_page()], [lot.leader_user for lot in list_page(400, "print")])
print(sum_cents())
"""


def test_the_examples_run(store_url, tmp_path):
    database = f"sqlite:///{store_url}"
    if "://" in store_url:
        database = store_url.replace("postgresql:", "postgresql+psycopg:")
    environment = os.environ | {"STORE": store_url, "DATABASE": database}
    environment["PYTHONPATH"] = f"{REPOSITORY}{os.pathsep}{REPOSITORY / 'transports'}"

    def run(program):
        (tmp_path / "program.py").write_text(program)
        command = [sys.executable, "program.py"]
        options = {"cwd": tmp_path, "env": environment, "capture_output": True, "text": True}
        ended = subprocess.run(command, check=False, **options)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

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
    assert run(DJANGO) == "['bust', 'print'] ['ada']\n1700\n"
