# Alert rules for Prometheus. List this file under `rule_files`, and adjust the thresholds.
# The rules group by `job`, so give each service and each store a scrape job of its own.
# Each `runbook` is a section of the manual, as a path in Holon's repository.
groups:
  - name: holon
    rules:
      # Invalid input, rejections and cancellations are the caller's, and are no errors.
      - alert: HolonHighErrorRate
        expr: |
          sum by (job, flow) (rate(holon_flow_calls_total{code=~"failed|timed-out|outcome-unknown"}[5m]))
            / sum by (job, flow) (rate(holon_flow_calls_total[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls of {{ $labels.flow }} fail"
          action: Find the errors in the server's log.
          runbook: docs/troubleshooting.md#calls-fail-with-500-or-504

      - alert: HolonJobsFailing
        expr: |
          sum by (job, flow) (rate(holon_durable_jobs_finished_total{status="failed"}[15m]))
            / sum by (job, flow) (rate(holon_durable_jobs_finished_total[15m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the jobs of {{ $labels.flow }} fail"
          action: List them with `holon jobs --status failed`.
          runbook: docs/troubleshooting.md#a-job-is-paused-or-has-failed

      - alert: HolonCallsOverloaded
        expr: sum by (job, flow) (rate(holon_flow_calls_total{code="overloaded"}[5m])) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Calls of {{ $labels.flow }} are rejected because the server is full"
          action: Add processes or machines.
          runbook: docs/troubleshooting.md#calls-are-slow-or-get-a-503

      - alert: HolonEngineSaturated
        expr: |
          min_over_time(holon_engine_queued[5m]) > 0
            and avg_over_time(holon_engine_running[5m]) >= 0.9 * holon_engine_slots
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Work keeps waiting for a slot on {{ $labels.instance }}"
          action: Raise --max-concurrency, or add processes or machines.
          runbook: docs/troubleshooting.md#calls-are-slow-or-get-a-503

      - alert: HolonJobsPaused
        expr: max by (job, flow) (holon_durable_jobs{status="paused"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} job(s) of {{ $labels.flow }} are paused"
          action: Find the reason with `holon jobs --status paused`.
          runbook: docs/troubleshooting.md#a-job-is-paused-or-has-failed

      - alert: HolonQueueOld
        expr: max by (job, flow) (holon_durable_oldest_due_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A job of {{ $labels.flow }} has waited for {{ $value | humanizeDuration }}"
          action: Check that an engine has the flow, and add workers or raise its limits.
          runbook: docs/troubleshooting.md#a-job-is-stuck-in-queued

      - alert: HolonStoreUnavailable
        expr: holon_durable_store_unavailable == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use its store"
          action: Check the database, and its disk space.
          runbook: docs/troubleshooting.md#the-store-is-unavailable

      - alert: HolonEntityDeadLetters
        expr: max by (job) (holon_entity_dead_letters_stored) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Entities have {{ $value }} dead letter(s)"
          action: Replay or delete them with `holon dlq`.
          runbook: docs/troubleshooting.md#messages-become-dead-letters

      - alert: HolonConsumerDeadLetters
        expr: sum by (job, source) (increase(holon_consumer_messages_total{outcome="dead"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Messages of {{ $labels.source }} have become dead letters"
          action: Replay or delete them with `holon dlq`.
          runbook: docs/troubleshooting.md#messages-become-dead-letters

      - alert: HolonRaftHasNoLeader
        expr: max by (job, group) (holon_raft_leads) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The Raft group {{ $labels.group }} has no leader"
          action: Check that a majority of its members run and can reach each other.
          runbook: docs/troubleshooting.md#there-is-no-leader

      - alert: HolonCoordinatorsHaveNoLeader
        expr: max by (job) (holon_coordinator_leads) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No coordinator is the leader
          action: Check that a majority of the coordinators run and can reach each other.
          runbook: docs/troubleshooting.md#there-is-no-leader
