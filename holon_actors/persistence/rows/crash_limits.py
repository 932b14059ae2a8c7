"""The limits of the search for the job or the message that kills its process."""

CRASHES_TO_ISOLATE = 2  # Code that was running at more crashes is a suspect, and runs alone.
POISON_BLAMES = 3  # A suspect with this many blames does not run again.
