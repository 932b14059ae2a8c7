"""The private names of Django still exist, and do what Holon expects.

Django's settings can be configured only once in a process, so each test runs a program.
"""

import subprocess
import sys
from importlib.util import find_spec

import pytest

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(find_spec("django") is None, reason="Django is not installed"),
]

SETUP = """
import django
from django.conf import settings

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
settings.configure(DATABASES={"default": database})
django.setup()
"""

BLOCKS = """
import unittest
from django.db import connection, transaction
from django.test import TestCase

class Blocks(TestCase):
    def test_marks(self):
        with transaction.atomic():
            print([block._from_testcase for block in connection.atomic_blocks])

unittest.main()
"""

ENVIRONMENT = """
from django.test import utils

print(hasattr(utils._TestState, "saved_data"))
utils.setup_test_environment()
print(hasattr(utils._TestState, "saved_data"))
utils.teardown_test_environment()
print(hasattr(utils._TestState, "saved_data"))
"""


def run(program):
    command = [sys.executable, "-c", SETUP + program]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def test_only_the_atomic_blocks_of_a_test_case_are_marked():
    """For `integrations/django/client.py`. The class and the test each have a block."""
    assert run(BLOCKS) == "[True, True, False]\n"


def test_the_test_state_has_saved_data_only_in_the_test_environment():
    """For `integrations/django/store_settings.py`."""
    assert run(ENVIRONMENT).split() == ["False", "True", "False"]
