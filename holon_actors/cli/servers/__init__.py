"""What the commands that run a server share: startup, graceful shutdown and reloading.

The modules:

- Start with `serving`, which runs a server until a signal. `interface` says what it needs of one.
- What is served: `served_flows` searches the user's files, and `durable_file` collects what a
  store's engine needs. `inner_flows` finds the stages and steps among the flows.
- `holon serve` and `holon node`: `served_file` builds the servers, and `server_group` runs them as
  one. `actor_host` accepts remote children and keys, and `node_setup` runs `--setup`.
  `voter_readiness` has a new voter wait for its hosts.
- `holon worker`: `store_worker` is for `--store`, `celery_worker` for `--celery`, and
  `worker_restart` for `--max-tasks`.
- `--processes`: `process_group` supervises each `served_process` over a `process_link`. `heartbeat`
  and `process_watch` find a blocked one, and `process_metrics` adds up their metrics.
- `--reload`: `reloading`.
- `holon cluster up`: `local_cluster` starts the workers, `worker_supervisor` replaces them, and
  `thread_limits` divides the cores among them. `cluster_spawning` launches each `cluster_process`,
  and `cluster_state` lists them in a file.
- The setup of a process: `logs`, `certificates`, `open_files`, `hangup` and `own_dashboard`.
"""
