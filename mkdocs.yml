# The manual as a site with navigation and search: `make docs`, or `mkdocs serve` while you write.
site_name: Holon
site_description: Typed, composable flows that run on supervised actors.
site_dir: build/site
strict: true

theme:
  name: materialx  # the maintained fork of Material for MkDocs, whose support ends in May 2027
  font: false  # the reader's own fonts, so that nothing is loaded from another host
  features:
    - content.code.copy
    - navigation.footer
    - navigation.tabs
  palette:
    - media: "(prefers-color-scheme)"
      toggle: {icon: material/brightness-auto, name: Switch to light mode}
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: material/weather-night, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: light blue
      accent: light blue
      toggle: {icon: material/weather-sunny, name: Follow the system}

extra_css:
  - site.css

plugins:
  - search:
      provider: lunr
      lunr:
        # Readers type whole questions, and parts of names such as `flows.retry`.
        separator: '[\s\-,:;!?=\[\]()"`/]+|\.(?!\d)'
        pipeline: []  # keeps words such as "why" and "after"

hooks:
  - docs/site_hooks.py

markdown_extensions:
  - toc:
      permalink: true
  - pymdownx.highlight
  - pymdownx.superfences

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

extra:
  # Pages that have moved, as `old.md: how-to/new.md`. The old address leads to the new one.
  redirects:
    api.md: http-routes.md
    responses.md: http-headers.md
    every-call.md: how-to/every-call.md
    ordering.md: how-to/ordering.md
    tenants.md: how-to/tenants.md
    compensation.md: how-to/compensation.md
    how-to/upgrade-raft.md: raft-operation.md
    upgrading-older.md: repository/CHANGELOG.md

# A page without a label is listed under its title.
nav:
  - Home: index.md
  - Tutorials:
      - installation.md
      - tour.md
      - tutorial.md
      - actors-tutorial.md
      - Migration: migration.md
  - How-to:
      - APIs:
          - how-to/add-routes.md
          - how-to/authenticate.md
          - how-to/use-a-database.md
          - how-to/set-headers-and-cookies.md
          - how-to/mount-in-fastapi.md
          - how-to/every-call.md
          - how-to/several-files.md
          - how-to/chat.md
      - Jobs:
          - how-to/enqueue.md
          - how-to/schedule.md
          - how-to/customer-schedules.md
          - how-to/tenants.md
          - how-to/ordering.md
          - how-to/retry-after.md
          - how-to/progress.md
          - how-to/streaming.md
      - Workflows:
          - how-to/approval.md
          - how-to/messages.md
          - how-to/charge-once.md
          - how-to/compensation.md
          - how-to/state-per-key.md
          - how-to/reminders.md
      - Frameworks:
          - how-to/embed-actors.md
          - how-to/django.md
          - how-to/django-admin.md
          - how-to/sqlalchemy.md
          - how-to/celery.md
          - how-to/celery-to-flows.md
          - how-to/thespian.md
          - how-to/agents.md
          - how-to/other-agents.md
      - Repair and change:
          - how-to/managing-jobs.md
          - how-to/resume.md
          - how-to/fork.md
          - how-to/change-code.md
      - Scale:
          - how-to/cpu-bound-work.md
          - how-to/serve-a-model.md
          - how-to/spread-a-map.md
          - how-to/score-a-table.md
          - how-to/add-a-machine.md
          - how-to/spread-actors.md
          - how-to/exactly-one.md
          - how-to/replicate-coordinators.md
          - how-to/consume-kafka-or-redis.md
          - how-to/read-avro-change-events.md
      - Test:
          - how-to/test-actors.md
          - how-to/testing-routes.md
          - how-to/testing-jobs.md
          - how-to/crash-testing.md
          - how-to/simulate-faults.md
          - how-to/property-based-tests.md
          - how-to/debug-a-flow.md
      - Operate:
          - how-to/configure.md
          - how-to/deploy.md
          - how-to/monitor.md
          - how-to/sentry.md
          - how-to/change-raft-members.md
          - how-to/recover-raft.md
          - how-to/back-up.md
          - how-to/postgres.md
  - troubleshooting.md
  - Concepts:
      - concepts/overview.md
      - concepts/replay.md
      - concepts/retries.md
      - concepts/actors.md
      - concepts/clusters.md
      - concepts/security.md
      - concepts/glossary.md
  - Guide:
      - Flows:
          - Flows: flows.md
          - Engine: engine.md
          - Resources: resources.md
          - Retries: retries.md
          - Values between processes: values.md
          - Differences between the ways of running: differences.md
          - Debugging: debugging.md
          - Simulation: simulation.md
      - Jobs and entities:
          - Durable jobs: durable.md
          - Limits and keys: job-limits.md
          - job-workers.md
          - Cancellation: cancellation.md
          - Code changes: code-changes.md
          - Entities: entities.md
          - Transactions: transactions.md
          - Django's tasks: django-tasks.md
          - Operating the store: store.md
      - Serving:
          - HTTP and gRPC: serving.md
          - HTTP routes, results and callers: http-routes.md
          - HTTP status, headers and cookies: http-headers.md
          - Kafka: kafka.md
          - Redis: redis.md
      - Actors and clusters:
          - Actors: actors.md
          - dispatchers.md
          - Nodes and membership: nodes.md
          - remote-children.md
          - Coordinators and workers: cluster.md
          - Dask and Ray: dask-and-ray.md
          - Service mesh: mesh.md
          - Raft: raft.md
          - Operating Raft: raft-operation.md
      - Operation:
          - Deployment: deploy.md
          - Security: security.md
          - Metrics and run reports: observability.md
          - All metrics: reference/metrics.md
          - Logging: logging.md
          - Tracing: tracing.md
          - Dashboard: dashboard.md
          - Performance: performance.md
          - Upgrading: upgrading.md
          - Changelog: repository/CHANGELOG.md
          - Storage formats: storage-formats.md
      - Command line: command-line.md
  - Reference:
      - Commands: reference/commands.md
      - Python API:
          - Overview: reference/index.md
          - Flows: reference/flows.md
          - Actors: reference/actors.md
          - Engine: reference/runtime.md
          - Serving: reference/serving.md
          - HTTP: reference/http.md
          - gRPC: reference/grpc.md
          - Kafka: reference/kafka.md
          - Redis: reference/redis.md
          - Celery: reference/celery.md
          - Django: reference/django.md
          - Agents: reference/agents.md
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
