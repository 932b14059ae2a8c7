"""The coordinator: accepts jobs, sends their tasks to workers and stores their state.

The modules:

- `coordinator` has the public class. It starts `coordinator_actor`, which receives all messages.
- Running jobs: `job_runner` connects each `running_job` to the scheduler and the `worker_registry`.
  `job_watch` finds the jobs that need attention as time passes.
- Large values: `shared_arguments` sends an argument to each worker once, and `kept_reads` fetches a
  result from its worker.
- Submitted jobs: `job_table` has the rules, and `stored_jobs` the data. `job_store` keeps that
  table in memory, and `replicated_store` in a Raft group.
- What a leader finishes before it stops: `handover`.
- What users read: `job_reports` and `job_problems`.
"""
