"""The shop's tasks. They note what happens in the file SHOP_NOTES."""

import asyncio
import decimal
import gc
import os
import signal
import sys
import threading
import time
from contextlib import suppress
from contextvars import ContextVar
from pathlib import Path

from celery import Task, signals
from celery.exceptions import Reject, SoftTimeLimitExceeded
from celery.utils.log import get_task_logger
from celery.worker.control import control_command
from holon_transports.codec.stored import REGISTRY_LOCK

from holon_actors import flow
from holon_actors.integrations.celery.task_store import TaskStore
from shop.celery import app

if Path(os.environ["SHOP_NOTES"]).with_name("broken").exists():
    raise ImportError("the deploy is incomplete")

received_signals = []
currency = ContextVar("currency", default="")
decimal.getcontext().rounding = decimal.ROUND_HALF_UP
logger = get_task_logger(__name__)


@app.task
def note(text):
    with Path(os.environ["SHOP_NOTES"]).open("a") as notes:
        notes.write(f"{text}\n")


@signals.worker_init.connect
@signals.worker_process_init.connect
@signals.worker_process_shutdown.connect
@signals.worker_ready.connect
@signals.worker_shutdown.connect
def note_signal(signal, **_):
    received_signals.append(signal.name)
    note(signal.name)


@signals.task_failure.connect
def note_failure(task_id, exception, **_):
    note(f"task_failure {task_id} {type(exception).__name__}")


@signals.task_revoked.connect
def note_revocation(request, terminated, expired, **_):
    note(f"task_revoked {request.id} {terminated=} {expired=}")


class Noting(Task):
    def on_failure(self, error, task_id, *_):
        note(f"on_failure {task_id} {type(error).__name__}")


@app.task
def errback(request, error, traceback):
    note(f"errback {request.id} {type(error).__name__}")


@app.task
def add(a, b):
    return a + b


@app.task
def echo(value):
    return value


@signals.worker_process_init.connect
def set_currency(**_):
    currency.set("EUR")


@app.task
def format_price(amount):
    return f"{decimal.Decimal(amount):.2f} {currency.get()}"


@app.task
def warn(text):
    logger.warning(text)


@app.task
def return_object():
    return object()


@app.task(bind=True)
def surroundings(self):
    return {
        "pid": os.getpid(),
        "signals": received_signals,
        "headers": self.request.headers,
        "queue": self.request.delivery_info["routing_key"],
    }


@app.task(throws=(KeyError,))
def fail(text, is_expected=False):
    raise KeyError(text) if is_expected else ValueError(text)


@app.task(bind=True, max_retries=None)
def retry(self, times, **options):
    if self.request.retries < times:
        raise self.retry(**options)
    return self.request.retries, self.request.delivery_info["routing_key"]


@app.task(bind=True)
def replace_by_sum(self, a, b):
    return self.replace(add.s(a, b))


@app.task(bind=True, acks_late=True)
def requeue_once(self):
    if not self.request.delivery_info["redelivered"]:
        raise Reject(requeue=True)
    return "redelivered"


@app.task(rate_limit="1/h")
def hourly():
    return time.time()


def _hang(self):
    if self.request.delivery_info["redelivered"]:
        return "redelivered"
    try:
        self.update_state(state="HANGING", meta={"pid": os.getpid()})
        threading.Event().wait()
    except SoftTimeLimitExceeded:
        return "soft limit"
    finally:
        note(f"cleanup after {self.request.timelimit}")


hang = app.task(_hang, name="shop.tasks.hang", bind=True, base=Noting)
hang_late = app.task(_hang, name="shop.tasks.hang_late", bind=True, acks_late=True)


@app.task(acks_late=True)
def always_exit():
    note("exiting")
    sys.exit(3)


@app.task(bind=True)
def check_out(self):
    from django.db import transaction

    with suppress(ZeroDivisionError), transaction.atomic():
        echo.apply_async(["lost"], task_id="rolled-back")
        raise ZeroDivisionError
    with transaction.atomic():
        if not self.request.retries:
            raise self.retry(countdown=0)
        note.apply_async(["committed"], task_id="used-before")
        note.delay_on_commit("after the commit")


@app.task(acks_late=True, reject_on_worker_lost=True, bind=True)
def increment(self, number):
    time.sleep(0.02)
    if number % 3 == 0 and not self.request.retries:
        raise self.retry(countdown=0.1)
    note(f"incremented by {os.getpid()}")
    return number + 1


@app.task(acks_late=True, reject_on_worker_lost=True)
def total(numbers):
    return sum(numbers)


@app.task
def wait_for(file_name):
    note(f"waiting for {file_name}")
    while not Path(os.environ["SHOP_NOTES"]).with_name(file_name).exists():
        time.sleep(0.02)
    note(f"returned after {file_name}")
    return os.getpid()


@app.task
def fail_after(file_name):
    wait_for(file_name)
    raise ValueError("no stock")


@signals.worker_init.connect
def count_soft_shutdown_from_the_end_of_the_task(**_):
    def sleep(seconds):
        while not can_never_finish and "returned" not in Path(os.environ["SHOP_NOTES"]).read_text():
            time.sleep(0.02)
        time.sleep(seconds)

    can_never_finish = "solo" in sys.argv  # The signal's handler has interrupted the task.
    if app.conf.worker_soft_shutdown_timeout:
        sys.modules["celery.worker.worker"].sleep = sleep


@signals.worker_ready.connect
def start_soft_shutdown_outside_of_green_tasks(sender, **_):
    """Celery waits in the greenlet that the signal interrupts, so that task could never finish."""
    start_shutdown = signal.getsignal(signal.SIGQUIT)

    def handle(_, frame):
        if app.current_task:
            signal.setitimer(signal.ITIMER_REAL, 0.005)
        else:
            start_shutdown(signal.SIGQUIT, frame)

    if app.conf.worker_soft_shutdown_timeout and sender.pool.is_green:
        signal.signal(signal.SIGQUIT, handle)
        signal.signal(signal.SIGALRM, handle)


@app.task
def run_event_loop():
    return asyncio.run(asyncio.sleep(0, "has run"))


@app.task
def note_with_the_codec_locked(text):
    with REGISTRY_LOCK:
        note(text)


@control_command()
def grow_while_the_codec_is_locked(state):
    is_locked = threading.Event()
    has_grown = threading.Event()

    def hold_lock():
        with REGISTRY_LOCK:
            is_locked.set()
            has_grown.wait(1)

    async def hold_lock_soon(jobs):
        jobs.connection.loop.call_later(0.01, hold_lock)

    gc.freeze()  # Celery collects garbage before it forks, which could outlast the lock.
    TaskStore.of(app).call(hold_lock_soon)
    is_locked.wait()
    state.consumer.pool.grow(1)
    state.consumer.pool.maintain_pool()
    has_grown.set()


@signals.worker_process_init.connect
def crash_on_request(**_):
    with suppress(FileNotFoundError):
        Path(os.environ["SHOP_NOTES"]).with_name("crash-in-setup").unlink()
        os._exit(9)


@flow
def double(number: int) -> int:
    return 2 * number
