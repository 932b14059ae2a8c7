"""The tasks for Celery, with its default settings and a result backend."""

import os

from celery import Celery

from benchmarks.workers import _tasks
from benchmarks.workers._queues import BROKER

app = Celery("benchmark", broker=os.environ[BROKER], backend=os.environ[BROKER])
same = app.task(_tasks.same)
busy = app.task(_tasks.busy)
