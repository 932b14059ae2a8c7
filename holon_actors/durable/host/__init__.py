"""Runs the jobs that an engine has claimed: their code, steps, waits and writes.

`durable.replay` decides what a job's code asks for, and this package carries that out:

    JobRunner            all jobs of the engine
      JobRun             one job in memory; it advances the job's `Program`
        Operations       starts the calls of the code, and collects their results
          StepRun        one attempt of a step
          Waits          timers, events and the outcomes of children
        Journal          writes the job's records
      SingleStepRun      a shortcut for a job that is only one step
"""

from holon_actors.durable.host.checking import check_job
from holon_actors.durable.host.job_runner import JobRunner, StagedWatcher
from holon_actors.durable.host.preparation import prepare_steps

__all__ = ["JobRunner", "StagedWatcher", "check_job", "prepare_steps"]
