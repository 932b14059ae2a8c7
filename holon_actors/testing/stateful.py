"""Model-based tests of a simulated cluster, driven by Hypothesis. Needs the extra `testing`.

    class Bank(SimulationMachine):
        @initialize()
        async def open(self): ...
        @rule(amount=st.integers(1, 9))
        async def deposit(self, amount): ...
        @invariant()
        async def money_is_kept(self): ...

    TestBank = Bank.TestCase

Use `rule`, `initialize` and `invariant` of this module: their functions may be async. All of them
run in the same simulation, in which time passes and messages are delivered while a function waits.
Hypothesis also draws the order of callbacks for each function (`order`; 0 is first come, first
served), and shrinks it with the rest. If a rule has its own `order`, that seed is named `order_`. A
class turns on faults with `faults = ("crash", "partition")`.
"""

import asyncio
import functools
import inspect
import warnings
from collections.abc import Callable, Iterable
from typing import Any, ClassVar, TypeAlias

from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.testing._choices.sources import SteppedChoices
from holon_actors.testing.conditions import assert_not_false, call_check
from holon_actors.testing.faults import FaultPlan
from holon_actors.testing.simulation import Simulation, warn_of_unused_faults
from holon_actors.typed_values.setting_checks import check_one_of

try:
    from hypothesis import control, stateful
    from hypothesis import strategies as st
except ImportError as error:
    raise MissingExtra("testing", "holon_actors.testing.stateful") from error

__all__ = ["SimulationMachine", "initialize", "invariant", "rule"]

Function: TypeAlias = Callable[..., Any]

# An order is the seed for the order of callbacks during one function.
_ORDERS = st.integers(0, 2**16)
# A place chooses one of the nodes that qualify, by its index modulo their number.
_PLACES = st.integers(0, 7)
_OF_NODES = ("crash", "pause", "busy")
_RULES_BY_FAULT = {
    "crash": ("crash", "restart"),
    "pause": ("pause", "resume"),
    "busy": ("busy",),
    "partition": ("isolate", "heal"),
}
_FAULTS = tuple(_RULES_BY_FAULT)


class SimulationMachine(stateful.RuleBasedStateMachine):
    """Base class of state machines that test a simulated cluster.

    Attributes:
        sim: The simulation.
        options: Class attribute: the options of `Simulation`. Its `seed` decides what a plan or
            swarm in its `faults` does. By default Hypothesis draws it.
        faults: Class attribute: the faults that Hypothesis may cause: "crash", "pause", "busy"
            and "partition".
    """

    options: ClassVar[dict[str, Any]] = {}
    faults: ClassVar[tuple[str, ...] | str] = ()

    def __init__(self) -> None:
        super().__init__()
        faults = [self.faults] if isinstance(self.faults, str) else self.faults
        for fault in faults:
            check_one_of(f"{type(self).__name__}.faults", fault, _FAULTS)
        if inspect.iscoroutinefunction(self.teardown):
            raise ConfigError("teardown cannot be async: let it call run_step for its checks")
        self._warn_of_replaced_rules(faults)
        self._is_torn_down = False
        if type(self).teardown is not SimulationMachine.teardown:
            vars(self)["teardown"] = self._run_own_teardown
        self._choices = SteppedChoices(self._fault_seed())
        self._failed: BaseException | None = None
        self.sim = Simulation.with_choices(self._choices, **self.options)
        self.sim.begin()

    def _warn_of_replaced_rules(self, faults: Iterable[str]) -> None:
        """Warn if a method of the subclass has the name of a rule that one of its faults needs."""
        cls = type(self)
        for fault in faults:
            for name in _RULES_BY_FAULT[fault]:
                if getattr(cls, name) is not getattr(SimulationMachine, name):
                    problem = f"{cls.__name__}.{name} replaces a rule of the fault {fault!r}"
                    warnings.warn(f"{problem}: give it another name", stacklevel=3)

    def _run_own_teardown(self) -> None:
        """Call the `teardown` of the subclass, and warn if it has not called that of this class."""
        cls = type(self)
        cls.teardown(self)
        if not self._is_torn_down:
            problem = f"{cls.__name__}.teardown hides the errors of tasks and actors"
            warnings.warn(f"{problem}: call super().teardown()", stacklevel=2)

    def _fault_seed(self) -> int | None:
        if self.options.get("faults") is None:
            return None
        if "seed" in self.options or not control.currently_in_test_context():
            return int(self.options.get("seed", 0))
        seed: int = control.current_build_context().data.draw(_ORDERS)
        control.note(f"{type(self).__name__}.options['seed'] = {seed}")
        return seed

    @stateful.rule(order=_ORDERS, seconds=st.floats(0.001, 10.0))
    def time_passes(self, order: int, seconds: float) -> None:
        """Let virtual time pass without any calls."""
        self.run_step(lambda _: asyncio.sleep(seconds), order)

    @stateful.precondition(lambda self: self._may("crash", "up"))
    @stateful.rule(place=_PLACES)
    def crash(self, place: int) -> None:
        """Crash a node that has a `start`."""
        self._to_one("up", place, self.sim.crash)

    @stateful.precondition(lambda self: self._may("crash", "crashed"))
    @stateful.rule(place=_PLACES)
    def restart(self, place: int) -> None:
        """Restart a crashed node."""
        self._to_one("crashed", place, self.sim.restart)

    @stateful.precondition(lambda self: self._may("pause", "up"))
    @stateful.rule(place=_PLACES)
    def pause(self, place: int) -> None:
        """Pause a node that has a `start`."""
        self._to_one("up", place, self.sim.pause)

    @stateful.precondition(lambda self: self._may("pause", "paused"))
    @stateful.rule(place=_PLACES)
    def resume(self, place: int) -> None:
        """Resume a paused node."""
        self._to_one("paused", place, self.sim.resume)

    @stateful.precondition(lambda self: self._may("busy", "up"))
    @stateful.rule(place=_PLACES, seconds=st.floats(0.001, 20.0))
    def busy(self, place: int, seconds: float) -> None:
        """Block the event loop of a node that has a `start`, for some time."""
        self._to_one("up", place, lambda name: self.sim.busy(name, seconds))

    @stateful.precondition(lambda self: "partition" in self.faults and len(self.sim.nodes) > 1)
    @stateful.rule(place=_PLACES)
    def isolate(self, place: int) -> None:
        """Cut off a node from all other nodes."""
        names = list(self.sim.nodes)
        self._inside(lambda: self.sim.network.isolate(names[place % len(names)]))

    @stateful.precondition(lambda self: "partition" in self.faults)
    @stateful.rule()
    def heal(self) -> None:
        """Connect all nodes again."""
        self._inside(self.sim.network.heal)

    def _may(self, fault: str, state: str) -> bool:
        """Return whether a fault is turned on, and a restartable node is in `state`."""
        return fault in self.faults and bool(self._nodes(state))

    def _nodes(self, state: str) -> list[str]:
        startable = self.sim.restartable
        return [
            name
            for name, current in self.sim.nodes.items()
            if current == state and name in startable
        ]

    def _to_one(self, state: str, place: int, verb: Callable[[str], Any]) -> None:
        """Apply `verb` to one of the restartable nodes that are in `state`."""
        names = self._nodes(state)
        self._inside(lambda: verb(names[place % len(names)]))

    def _inside(self, act: Callable[[], Any]) -> None:
        """Call `act` within the simulation, and drop its result."""

        def step(_: SimulationMachine) -> None:
            act()

        self.run_step(step, 0)

    def run_step(self, function: Callable[..., Any], order: int, **arguments: Any) -> Any:
        """Run a function of the machine in the simulation, and return its result. `order` decides
        the order of callbacks meanwhile.
        """

        async def step(sim: Simulation) -> Any:
            result = function(self, **arguments)
            return await result if inspect.isawaitable(result) else result

        self._choices.reseed(order)
        try:
            return self.sim.step(step)
        except BaseException as error:
            self._failed = error
            raise

    def teardown(self) -> None:
        """Finish the run. Raises errors that were not handled during the run."""
        self._is_torn_down = True
        self._choices.reseed(0)
        has_no_start = bool(self.sim.nodes) and not self.sim.restartable
        self.sim.end(self._failed)
        # One example is short and may have few nodes, so it cannot tell about the other faults.
        plan = self.options.get("faults")
        planned = plan.active if isinstance(plan, FaultPlan) else ()
        missing = [fault for fault in _OF_NODES if fault in self.faults or fault in planned]
        if has_no_start and self._failed is None:
            needs = dict.fromkeys(missing, "a node with a `start`")
            warn_of_unused_faults(type(self).__name__, needs)


def _stepping(function: Function, seed_name: str = "order") -> Function:
    """Wrap a function of a machine, so that it runs in the simulation. The argument `seed_name`
    decides the order of callbacks.
    """

    @functools.wraps(function)
    def step(self: SimulationMachine, seed: int = 0, /, **arguments: Any) -> Any:
        order = arguments.pop(seed_name, seed)
        if arguments.keys().isdisjoint(("function", "order")):
            return self.run_step(function, order, **arguments)
        # `run_step` has parameters of these names itself.
        return self.run_step(functools.partial(function, **arguments), order)

    del step.__wrapped__  # otherwise Hypothesis uses the signature of the wrapped function
    return step


def _declaring(decorator: Any, settings: dict[str, Any]) -> Callable[[Function], Function]:
    """Apply a decorator of Hypothesis, with a further argument for the order of callbacks."""
    seed_name = "order"
    while seed_name in settings:
        seed_name += "_"
    declare = decorator(**{seed_name: _ORDERS}, **settings)
    return lambda function: declare(_stepping(function, seed_name))


def rule(**settings: Any) -> Callable[[Function], Function]:
    """Declare a rule, with the arguments of `hypothesis.stateful.rule`. The function may be
    async.
    """
    return _declaring(stateful.rule, settings)


def initialize(**settings: Any) -> Callable[[Function], Function]:
    """Declare an initializer, with the arguments of `hypothesis.stateful.initialize`. The function
    may be async.
    """
    return _declaring(stateful.initialize, settings)


def invariant(**settings: Any) -> Callable[[Function], Function]:
    """Declare an invariant, with the arguments of `hypothesis.stateful.invariant`. The function may
    be async. It fails by raising or by returning False.
    """
    make: Any = stateful.invariant(**settings)

    def declare(function: Function) -> Any:
        @functools.wraps(function)
        async def check(self: SimulationMachine) -> None:
            assert_not_false(f"the invariant {check.__name__}", await call_check(function, self))

        return make(_stepping(check))

    return declare
