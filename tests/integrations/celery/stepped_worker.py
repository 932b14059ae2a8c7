"""Celery's own consumer in the test's thread, which decides when a received task runs."""

from contextlib import suppress
from types import SimpleNamespace

from celery.concurrency import solo
from celery.exceptions import TaskRevokedError
from celery.worker import state
from celery.worker.consumer import Consumer
from kombu.asynchronous.timer import Timer

from holon_actors.integrations.celery.deliveries import Deliveries
from holon_actors.integrations.celery.task_store import TaskStore
from tests.integrations.celery.kit import wait_until


class SteppedWorker(Consumer):
    def __init__(self, app, prefetch=4):
        self.received = []
        super().__init__(
            self.received.append,
            hostname="stepped@test",
            pool=solo.TaskPool(app=app),
            app=app,
            timer=Timer(),
            controller=SimpleNamespace(state=state, use_eventloop=False, semaphore=None),
            initial_prefetch_count=prefetch,
            without_heartbeat=True,
        )
        self.blueprint.start(self)
        (self.deliveries,) = (step for step in self.steps if isinstance(step, Deliveries))

    def loop(self, *_):
        self.task_consumer.on_message = self.create_task_handler()
        self.task_consumer.consume()

    def receive_until(self, condition):
        def is_met():
            with suppress(TimeoutError):
                while True:
                    self.connection.drain_events(timeout=0)
            self.perform_pending_operations()
            return condition()

        wait_until(is_met)

    def next_request(self):
        self.receive_until(lambda: self.received)
        return self.received.pop(0)

    def run(self, request=None):
        request = request or self.next_request()
        with suppress(TaskRevokedError):
            request.execute_using_pool(self.pool)
        return request

    def wait_for_job(self, job_id, status):
        jobs = TaskStore.of(self.app).jobs
        self.receive_until(lambda: jobs.describe(job_id).info.status == status)
        return jobs.describe(job_id)

    def start_without_finishing(self):
        request = self.next_request()
        request.on_accepted(1, 0.0)
        wait_until(lambda: TaskStore.of(self.app).jobs.describe(request.id).steps)
        return request

    def stop_writing(self):
        """Lose all later changes of jobs, as if the worker died before it stored them."""
        self.deliveries._consumer.change = lambda job, change: None

    def crash(self):
        """Leave the jobs as they are, and give up the lease, as if it had expired."""
        consumer = self.deliveries._consumer

        # Closing waits until it has released every job, also one whose claim is still in flight.
        def forget_without_write(job, change):
            consumer._call_soon(lambda: consumer.forget(job))

        consumer.change = forget_without_write
        self.close()

    def close(self):
        self.stop()
        self.shutdown()
        state.reset_state()
        state.revoked.clear()
