"""Run the tasks of a Celery application, unchanged, as jobs of a store.

The modules:

- Start with `application`, which has `use_holon`. `task_store` is the application's store, and
  `messages` says what a job keeps there.
- The broker: `transport` is what Celery calls. `publishing` turns a task into a job, `queues`
  counts and purges them, `broadcasts` carries all other messages, and `inbox` brings messages to
  the consuming thread.
- Results and revocations: `backend`, `chords` and `control`.
- `celery worker`: `deliveries` claims jobs for the free `slots`, and `delivery` follows one task.
  After a crash, `recovery` decides by the `job_history` whether it runs again.
- `holon worker --celery`: `worker` builds the `task_flows`, which run `attempts` within
  `time_limits`. `lifecycle` sets up each process, and `beat` the schedules.
- Both workers use `requests`. Celery's undocumented names are in `celery_private`.
"""

from holon_actors.integrations.celery.application import use_holon

__all__ = ["use_holon"]
