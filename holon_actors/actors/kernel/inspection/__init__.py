"""What tools see of running actors: backlogs, held messages, timings, traces and log records."""
