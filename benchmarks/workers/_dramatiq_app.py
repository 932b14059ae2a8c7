"""The tasks for Dramatiq, with its default settings and a result backend."""

import os

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

from benchmarks.workers import _tasks
from benchmarks.workers._queues import BROKER

broker = RedisBroker(url=os.environ[BROKER])
broker.add_middleware(Results(backend=RedisBackend(url=os.environ[BROKER])))
dramatiq.set_broker(broker)
same = dramatiq.actor(_tasks.same, store_results=True)
busy = dramatiq.actor(_tasks.busy, store_results=True)
