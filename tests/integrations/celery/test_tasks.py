"""What callers, tasks and operators see on Holon's worker. The tests share one with one process."""

import os
import signal

import pytest
from celery import chord, exceptions, group
from kombu.exceptions import ContentDisallowed, EncodeError

from holon_actors.errors import ConfigError
from tests.integrations.celery.kit import WAIT_S, Shop, wait_until

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    directory = tmp_path_factory.mktemp("shop")
    with Shop(str(directory / "jobs.db"), directory) as shop:
        shop.start_worker("--queue", "celery,mail")
        yield shop


def test_a_task_is_a_job_with_its_id_and_name(shop):
    result = shop.task("add", 1, 2).delay()
    assert result.get(WAIT_S) == 3
    assert shop.wait_for_job(result.id, "done").info.flow == "shop.tasks.add"
    result.forget()
    assert result.state == "PENDING"


def test_a_task_gets_its_headers_in_a_process_that_has_had_the_signals(shop):
    result = shop.task("surroundings").apply_async(headers={"tenant": "ada"}, queue="mail")
    seen = result.get(WAIT_S)
    assert seen["headers"]["tenant"] == "ada"
    assert seen["queue"] == "mail"
    assert seen["signals"] == ["worker_init", "worker_process_init"]


def test_a_task_has_the_context_variables_that_imports_and_signals_have_set(shop):
    assert shop.task("format_price", "0.125").delay().get(WAIT_S) == "0.13 EUR"


def test_a_line_of_a_task_logger_names_its_task(shop):
    result = shop.task("warn", "low stock").delay()
    wait_until(lambda: "low stock" in shop.log.read_text())
    assert f"shop.tasks.warn[{result.id}]: low stock" in shop.log.read_text()


def test_text_that_is_not_utf_8_stays_as_it_is(shop):
    assert shop.task("echo", "caf\udce9\0").delay().get(WAIT_S) == "caf\udce9\0"


def test_a_finished_id_runs_again(shop):
    for value in ("first", "second"):
        assert shop.task("echo", value).apply_async(task_id="again").get(WAIT_S) == value
    assert len(shop.jobs.jobs(tag="again")) == 1


def test_an_error_is_logged_once_and_an_expected_one_is_not(shop):
    unexpected = shop.task("fail", "no stock").delay()
    expected = shop.task("fail", "no coupon", is_expected=True).delay()
    with pytest.raises(ValueError, match="no stock"):
        unexpected.get(WAIT_S)
    job = shop.wait_for_job(unexpected.id, "failed")
    shop.wait_for_job(expected.id, "failed")
    assert "ValueError: no stock" in job.info.error
    assert "in fail" in job.traceback
    assert "in fail" in unexpected.traceback
    assert shop.log.read_text().count(unexpected.id) == 1
    assert expected.id not in shop.log.read_text()


def test_resuming_a_failed_job_runs_its_task_again(shop):
    result = shop.task("fail", "still").delay()
    shop.wait_for_job(result.id, "failed")
    shop.jobs.resume(result.id)
    wait_until(lambda: len(shop.notes(result.id)) == 2)


def test_a_waiting_retry_holds_no_process_and_can_be_cancelled(shop):
    result = shop.task("retry", 1, countdown=3_600).delay()
    shop.wait_for_job(result.id, "waiting")
    assert result.state == "RETRY"
    assert shop.task("echo", 1).delay().get(WAIT_S) == 1
    shop.jobs.cancel(result.id)
    with pytest.raises(exceptions.TaskRevokedError):
        result.get(WAIT_S)


@pytest.mark.parametrize(
    ("times", "queue", "further_jobs"),
    [(2, "celery", 0), (2, "mail", 1), pytest.param(101, "celery", 1, marks=pytest.mark.full)],
)
def test_retries_stay_in_their_job_unless_they_move_or_are_many(shop, times, queue, further_jobs):
    result = shop.task("retry", times, countdown=0, queue=queue).delay()
    assert result.get(WAIT_S) == [times, queue]
    assert len(shop.jobs.jobs(tag=result.id)) == further_jobs


def test_a_rejected_task_is_delivered_again(shop):
    assert shop.task("requeue_once").delay().get(WAIT_S) == "redelivered"


def test_a_chord_gets_the_results_of_chains_and_replaced_tasks_in_order(shop):
    header = [
        shop.task("add", 1, 1) | shop.task("add", 10),
        shop.task("replace_by_sum", 2, 3),
        shop.task("echo", "ignored").set(ignore_result=True),
    ]
    result = chord(header, shop.task("echo"), app=shop.app).delay()
    assert result.get(WAIT_S) == [12, 5, "ignored"]


def test_a_failure_reaches_the_callback_of_a_chord(shop):
    callback = shop.task("echo").on_error(shop.task("errback"))
    result = chord(
        [shop.task("fail", "part"), shop.task("echo", 1)], callback, app=shop.app
    ).delay()
    assert isinstance(result.get(WAIT_S, propagate=False), exceptions.ChordError)
    assert shop.notes(result.id) == [f"errback {result.id} ChordError"]


def test_a_saved_group_is_restored(shop):
    result = group([shop.task("echo", number) for number in range(3)], app=shop.app).delay()
    result.save()
    assert shop.app.GroupResult.restore(result.id).get(WAIT_S) == [0, 1, 2]


def test_a_task_is_revoked_even_before_it_is_published(shop):
    shop.app.control.revoke("unwanted")
    result = shop.task("note", "unwanted ran").apply_async(task_id="unwanted")
    assert result.state == "REVOKED"
    assert shop.jobs.job(result.id).result(WAIT_S) == "REVOKED"
    assert shop.notes("unwanted") == ["task_revoked unwanted terminated=False expired=False"]


def test_an_expired_task_does_not_run(shop):
    with pytest.raises(exceptions.TaskRevokedError, match="expired"):
        shop.task("echo", 1).apply_async(countdown=0.1, expires=0.01).get(WAIT_S)


def test_terminate_stops_a_running_task(shop):
    result = shop.start_hanging()
    result.revoke(terminate=True)
    shop.wait_for_job(result.id, "cancelled")
    assert result.state == "REVOKED"
    wait_until(lambda: shop.notes(result.id))
    assert shop.notes(result.id) == [f"task_revoked {result.id} terminated=True expired=False"]


def test_a_soft_time_limit_raises_in_the_task(shop):
    result = shop.task("hang").apply_async(soft_time_limit=1)
    assert result.get(WAIT_S) == "soft limit"


def test_a_hard_time_limit_fails_a_task_despite_acks_late(shop):
    result = shop.task("hang_late").apply_async(time_limit=1, link_error=shop.task("errback"))
    shop.wait_for_job(result.id, "failed")
    assert isinstance(result.result, exceptions.TimeLimitExceeded)
    assert f"errback {result.id} TimeLimitExceeded" in shop.notes()
    assert shop.notes("cleanup after [1,")


def test_the_death_of_its_process_fails_a_task(shop):
    result = shop.start_hanging()
    os.kill(result.info["pid"], signal.SIGKILL)
    with pytest.raises(exceptions.WorkerLostError, match="exit code -9"):
        result.get(WAIT_S)


@pytest.mark.full
def test_a_task_that_always_crashes_fails_in_the_end(shop):
    with pytest.raises(exceptions.WorkerLostError):
        shop.task("always_exit").delay().get(WAIT_S)
    assert len(shop.notes("exiting")) == 5


def test_a_rate_limit_holds_back_only_its_own_task(shop):
    shop.task("hourly").delay().get(WAIT_S)
    second = shop.task("hourly").delay()
    assert shop.task("echo", 1).delay().get(WAIT_S) == 1
    assert second.state == "PENDING"


def test_pickle_is_rejected_unless_the_application_accepts_it(shop):
    result = shop.task("echo", 1).apply_async(serializer="pickle")
    with pytest.raises(ContentDisallowed):
        result.get(WAIT_S)
    assert "ContentDisallowed" in shop.wait_for_job(result.id, "failed").info.error


def test_an_unknown_task_or_queue_waits_visibly(shop):
    results = [shop.task("unknown").delay(), shop.task("echo", 1).apply_async(queue="other")]
    assert shop.task("echo", 2).delay().get(WAIT_S) == 2
    for result in results:
        job = shop.jobs.describe(result.id)
        assert job.info.status == "queued"
        assert job.info.flow in job.reason


def test_an_application_that_had_no_backend_may_return_anything(shop):
    result = shop.task("return_object").delay()
    shop.wait_for_job(result.id, "done")
    with pytest.raises(EncodeError):
        result.get(WAIT_S)


def test_a_command_for_celery_s_worker_names_what_to_use(shop):
    shop.task("echo", 1).delay().get(WAIT_S)
    with pytest.raises(ConfigError, match="celery worker"):
        shop.app.control.ping()


@pytest.mark.full
def test_a_task_is_not_failed_for_a_process_that_dies_in_its_setup(shop):
    hanging = shop.start_hanging()
    shop.log.with_name("crash-in-setup").touch()
    os.kill(hanging.info["pid"], signal.SIGKILL)
    assert shop.task("echo", 1).delay().get(WAIT_S) == 1
    assert not shop.log.with_name("crash-in-setup").exists()
