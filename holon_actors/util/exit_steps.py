"""Ends what a program has left open, in stages, when the interpreter exits.

The handler that `import holon_actors` has registered calls `run_steps`. That import must stay
cheap, so each part of Holon adds its step here when it is loaded.
"""

from collections.abc import Callable

# The stages, in their order. Actors may use clients, stores and the log until they have stopped.
SYSTEMS = 0
CLIENTS = 1
RESOURCES = 2
LOG = 3

_steps: list[tuple[int, Callable[[], object]]] = []


def at_exit(stage: int, step: Callable[[], object]) -> None:
    """Have a function called in a stage of the exit."""
    _steps.append((stage, step))


def run_steps(stage: int = SYSTEMS) -> None:
    """Run the steps of a stage, and then those of the later ones."""
    # The list is read anew for each stage, as an actor's last hook may open the first store.
    try:
        for step_stage, step in _steps.copy():
            if step_stage == stage:
                step()
    finally:  # A Ctrl-C ends only one stage.
        if stage < LOG:
            run_steps(stage + 1)
