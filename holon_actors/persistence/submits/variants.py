"""Names the jobs of a *variant*: a flow with the function and name of another, but other settings.

    @flow
    def render(page): ...

    render_alone = render.with_meta(isolation="process")

A job stores only a name, and both flows are called "render". So the jobs of a variant go by its
variable, "render_alone", as a worker's flows do. That holds for the variables in the module of the
function, because every engine that has the function also has those.

An engine with `flows=[render_alone]` registers the variant as "render", though, and before 0.5.0
all its jobs had that name. So the jobs of one variant can have either name.
"""

import sys
from dataclasses import replace
from typing import Any

from holon_actors.flows import Flow
from holon_actors.flows.requirements import stages_of
from holon_actors.util.flow_warnings import warn_once

AnyFlow = Flow[Any, Any]

_SAME_NAME = (
    "a job of flow %r is submitted with other settings than its module gives it, but will run with"
    " those that the worker has for that name: give this variant its own name=, and pass it to the"
    " worker"
)

# The two names of each variant that this process has seen. A submit may be compared with a stored
# job long after the call, when only its name is left.
_name_pairs: set[frozenset[str]] = set()


def job_name_of(flow: AnyFlow) -> str:
    """Return the name under which the jobs of a flow are stored, unless it is registered."""
    name: str | None = flow.__dict__.get("_job_name")
    if name is None:
        variables = (variable for variable, variant in variants_of(flow).items() if variant is flow)
        name = flow.__dict__["_job_name"] = next(variables, flow.meta.name)
    return name


def original_of(flow: AnyFlow) -> AnyFlow:
    """Return the flow that the name of a variant stands for."""
    original, _ = _definitions_of(flow)
    return original


def variants_of(flow: AnyFlow) -> dict[str, AnyFlow]:
    """Return the variants that the module of a flow's function has, by their variables."""
    original, namesakes = _definitions_of(flow)
    variants = {
        variable: namesake
        for variable, namesake in namesakes.items()
        if _has_other_settings(namesake, original)
    }
    _name_pairs.update(frozenset((flow.meta.name, variable)) for variable in variants)
    return variants


def are_names_of_one_flow(first: str, second: str) -> bool:
    """Return whether two names of jobs are equal, or are the two names of a variant."""
    return first == second or frozenset((first, second)) in _name_pairs


def family_of(flow: AnyFlow) -> dict[str, AnyFlow]:
    """Return a flow's original and all its variants, by the names of their jobs."""
    family: dict[str, AnyFlow] | None = flow.__dict__.get("_family")
    if family is None:
        defined = _as_defined(flow)
        family = {defined.meta.name: original_of(defined), **variants_of(defined)}
        flow.__dict__["_family"] = family
    return family


def _as_defined(flow: AnyFlow) -> AnyFlow:
    """Return a flow as its module has it. A worker has a copy with the name of the variable."""
    function = flow.body.wrapped_function
    module = sys.modules.get(getattr(function, "__module__", ""))
    value: Any = getattr(module, "__dict__", {}).get(flow.meta.name)
    is_source = issubclass(type(value), Flow) and value.body.wrapped_function is function
    return value if is_source and value.meta.version == flow.meta.version else flow


def warn_of_unnamed_variant(flow: AnyFlow) -> None:
    """Warn if a flow is a variant whose jobs cannot be told from those of its original."""
    if "_is_checked_as_variant" in flow.__dict__:
        return
    flow.__dict__["_is_checked_as_variant"] = True
    name = flow.meta.name
    if job_name_of(flow) != name or not _has_other_settings(flow, original_of(flow)):
        return
    # A worker's file may have `bill = billing.bill.with_meta(...)`, and so this very variant.
    modules = list(sys.modules.values())
    if not any(getattr(module, "__dict__", {}).get(name) is flow for module in modules):
        warn_once(_SAME_NAME, name)


def _definitions_of(flow: AnyFlow) -> tuple[AnyFlow, dict[str, AnyFlow]]:
    """Return a flow's original, and all flows of the module with its function, name and version."""
    function = flow.body.wrapped_function
    module = sys.modules.get(getattr(function, "__module__", ""))
    if module is None:
        return flow, {}
    namesakes = {}
    for variable, value in list(vars(module).items()):
        # `isinstance` would evaluate lazy objects, so only their types are looked at.
        if not issubclass(type(value), Flow) or value.body.wrapped_function is not function:
            continue
        if value.meta.name == flow.meta.name and value.meta.version == flow.meta.version:
            namesakes[variable] = value
    first = next(iter(namesakes.values()), flow)
    return namesakes.get(flow.meta.name, first), namesakes


def _has_other_settings(flow: AnyFlow, original: AnyFlow) -> bool:
    return flow is not original and _settings_of(flow) != _settings_of(original)


def _settings_of(flow: AnyFlow) -> list[object]:
    """Return what decides how a flow runs. Options such as `retries` are stages of their own."""
    settings: list[object] = []
    for stage in stages_of(flow):
        options = replace(stage.meta, description="", tags=(), http=None)
        settings.append((options, stage.body.details(), getattr(stage.body, "policy", None)))
    return settings
