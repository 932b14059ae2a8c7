"""The flows of Holon's workers."""

from benchmarks.workers import _tasks
from holon_actors import flow

same = flow(_tasks.same)
busy = flow(_tasks.busy)
