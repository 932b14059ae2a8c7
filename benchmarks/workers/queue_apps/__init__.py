"""One small application for each job queue. Its client and its workers both import it.

Each module has `install()`, which creates the tables, `worker_commands(processes)`, and a `Client`
for sync code. The variables named here configure it.
"""

URL_VARIABLE = "BENCHMARK_QUEUE_URL"
STARTS_VARIABLE = "BENCHMARK_QUEUE_STARTS"  # the file in which jobs log their start
FLOWS_VARIABLE = "BENCHMARK_QUEUE_FLOWS"  # the number of functions; only "job" is ever called
ISOLATION_VARIABLE = "BENCHMARK_QUEUE_ISOLATION"
ORDERS_VARIABLE = "BENCHMARK_QUEUE_ORDERS"  # if it is not empty, the input of a job is an order
SILENT_VARIABLE = "BENCHMARK_QUEUE_SILENT"  # if it is not empty, Holon sends no notifications

START_FORMAT = "qd"  # the job's number, and the monotonic time, which all processes share
