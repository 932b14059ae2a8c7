# The manual as a site with navigation and search: `make docs`, or `mkdocs serve` while you write.
site_name: Holon
site_description: Typed, composable flows that run on supervised actors.
site_dir: build/site
strict: true

theme:
  name: readthedocs
  navigation_depth: 3

extra_css:
  - site.css

plugins:
  - search

hooks:
  - docs/site_hooks.py

markdown_extensions:
  - toc:
      permalink: true

exclude_docs: |
  /site_hooks.py
  __pycache__/

not_in_nav: |
  /repository/

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Home: index.md
  - Learn:
      - Tutorial: tutorial.md
      - Flows: flows.md
      - Engine: engine.md
      - Resources: resources.md
      - Code around every call: every-call.md
      - Durable flows: durable.md
      - Actors: actors.md
      - Entities: entities.md
      - Migration: migration.md
  - Build:
      - HTTP and gRPC: serving.md
      - Building an API: api.md
      - Headers and cookies: responses.md
      - Kafka: kafka.md
      - Redis: redis.md
      - Coordinators and workers: cluster.md
      - Dask and Ray: dask-and-ray.md
      - Values between processes: values.md
      - Service mesh: mesh.md
      - Nodes and membership: nodes.md
      - Raft: raft.md
      - Retries: retries.md
      - Undoing an order: compensation.md
      - Limiting each tenant: tenants.md
      - Running jobs in order: ordering.md
      - Retrying after a 429: retry-after.md
      - Showing a job's progress: progress.md
      - Streaming a job's output: streaming.md
      - Managing many jobs: managing-jobs.md
      - Schedules for customers: customer-schedules.md
      - FastAPI and SQLAlchemy: sqlalchemy.md
      - Transactions: transactions.md
      - Testing jobs: testing-jobs.md
      - Finding crash bugs: crash-testing.md
      - Debugging: debugging.md
      - Simulation: simulation.md
  - Operate:
      - Deployment: deploy.md
      - Upgrading: upgrading.md
      - Security: security.md
      - Observability: observability.md
      - Logging: logging.md
      - Tracing: tracing.md
      - Dashboard: dashboard.md
      - Operating the store: store.md
      - Operating Raft: raft-operation.md
  - Look up:
      - Command line: command-line.md
      - Performance: performance.md
  - API reference:
      - Overview: reference/index.md
      - Flows: reference/flows.md
      - Actors: reference/actors.md
      - Engine: reference/runtime.md
      - Serving: reference/serving.md
      - HTTP: reference/http.md
      - gRPC: reference/grpc.md
      - Kafka: reference/kafka.md
      - Redis: reference/redis.md
      - Service mesh: reference/mesh.md
      - Jobs: reference/jobs.md
      - Coordinators and workers: reference/distributed.md
      - Durable flows and entities: reference/durable.md
      - Raft: reference/consensus.md
      - State machines: reference/machines.md
      - Testing and simulation: reference/testing.md
      - Blocking API: reference/blocking.md
      - Debugger, dashboard and metrics: reference/viz.md
      - Storage: reference/storage.md
      - Base errors: reference/errors.md
      - Transports: reference/transports.md
      - Thespian compatibility: reference/thespian.md
  - Contribute:
      - Contributing: repository/CONTRIBUTING.md
      - Architecture: repository/ARCHITECTURE.md
