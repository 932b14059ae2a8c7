"""A job with `then=` and a reminder with `cron=` outlast a rollback to the previous release."""

import json

import pytest

from tests.stored import office_program
from tests.support.last_release import THIS_VERSION

pytestmark = pytest.mark.system


@pytest.mark.timeout(200)
def test_an_update_and_a_cron_reminder_go_on_after_a_rollback(tmp_path, previous_release):
    def run(release, step):
        return json.loads(release.run(office_program.__name__, step, str(tmp_path / "office.db")))

    run(THIS_VERSION, "begin")
    # Each of the further steps waits for two runs of the reminder.
    assert run(previous_release, "roll back")["results"] == ["yes"]
    assert run(THIS_VERSION, "upgrade")["results"] == ["yes"]
