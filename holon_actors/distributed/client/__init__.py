"""The client of a coordinator: submits jobs and reads their results.

- `api` has the methods that users call, and `job` the handle that `submit` returns.
- `client_actor` finds the leading coordinator, and `open_job` holds the state of one job.
- `opening` sends an input that is complete. `feeder` and `sources` send the items of a map.
- `results` and `reducers` put the results together.
"""
