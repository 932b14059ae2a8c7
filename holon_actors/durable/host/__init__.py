"""Runs the jobs that an engine has claimed: their code, steps, waits and writes.

`durable.replay` decides what a job's code asks for, and this package carries that out:

    JobRunner            all jobs of the engine
      JobRun             one job in memory; it advances the job's `Program`
        Operations       passes each call of the code to its kind, and collects the results
          Steps          steps; each attempt is a `StepRun`, which puts three parts in order:
            Admission      takes the slots of the step's limits, and one of the engine
            StepJournal    writes the start and the outcome into the step's record
            StepFunction   calls the function, waits for it, and stops it
          Children       child jobs
          WaitCalls      sleeps, backoffs, timeouts and waits for events
          Timeouts       starts the timer of a timeout when the work within it starts
          Loops          the checkpoints of loops
          Waits          decides which timer, event or outcome of a child comes next
        LimitWait        decides when a job that waits for a limit goes back to the store
        Journal          writes the job's records
      SingleStepRun      a shortcut for a job that is only one step
"""

from holon_actors.durable.host.checking import check_job
from holon_actors.durable.host.job_runner import JobRunner, StagedWatcher
from holon_actors.durable.host.preparation import prepare_steps

__all__ = ["JobRunner", "StagedWatcher", "check_job", "prepare_steps"]
