"""How an actor is spawned, started, restarted and stopped, in which order and within what time."""
