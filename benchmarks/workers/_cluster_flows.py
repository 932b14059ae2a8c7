"""The flows of Holon's workers."""

from benchmarks.workers import _large_arrays, _orders, _tasks
from holon_actors import flow

same = flow(_tasks.same)
busy = flow(_tasks.busy)
same_order = flow(_orders.same_order)
total = flow(_large_arrays.total)
