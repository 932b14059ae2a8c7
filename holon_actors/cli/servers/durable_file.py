"""Collects what a `DurableEngine` needs from the user's file: flows, schedules and entities.

A file's own flows are registered with the engine. Flows that it only *imports* are a fallback: a
worker runs their jobs unless another engine has declared them.
"""

import os
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, cast

from holon_actors.cli.input.loading import autouse_resources, load_public
from holon_actors.cli.servers.logs import notice
from holon_actors.cli.servers.served_flows import (
    bound_flows,
    flows_of_worker,
    loaded_entities,
    loaded_schedules,
)
from holon_actors.durable import DurableEngine, Schedule, StoredActor
from holon_actors.durable.admin import is_same_flow, job_name_of
from holon_actors.durable.client import check_can_be_job
from holon_actors.durable.worker_engine import WorkerEngine
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.flows.resources import Resource
from holon_actors.flows.stages import is_durable
from holon_actors.typed_values.setting_checks import require


@dataclass(frozen=True)
class DurableFile:
    """The flows of a file that can run as jobs, its schedules, entities and resources."""

    flows: list[Flow[Any, Any]]
    schedules: list[Schedule]
    entities: list[type[StoredActor[Any]]]
    resources: tuple[Resource[Any], ...] = ()  # the resources that have `autouse`
    concurrency: int | None = None  # in place of the engine's default
    imported: Sequence[Flow[Any, Any]] = ()  # the flows that the file only imports
    sources: Sequence[str] = ()  # a worker's target and packages
    lease_s: float | None = None  # This replaces the default of `--lease`.
    # Quick flows that a worker also runs while all its slots are taken.
    punctual_flows: Sequence[Flow[Any, Any]] = ()

    @classmethod
    def of(
        cls, target: str | None, flows: Sequence[Flow[Any, Any]], packages: Sequence[str] = ()
    ) -> DurableFile:
        """Return what a file has, given its flows. Raises FlowLoadError."""
        jobs = [flow for flow in dict.fromkeys(flows) if is_durable(flow) or _can_be_job(flow)]
        # In `holon_jobs`, a file can list further flows whose jobs it runs.
        listed = [] if target is None else load_public(target).get("holon_jobs", [])
        are_flows = isinstance(listed, list | tuple) and all(
            isinstance(entry, Flow) for entry in listed
        )
        require("holon_jobs", listed, are_flows, "a list of flows")
        named = map(_with_job_name, (*listed, *jobs))
        unique = {(flow.meta.name, flow.meta.version, flow.body): flow for flow in named}
        jobs = list(unique.values())
        schedules = [] if target is None else loaded_schedules(target)
        entities = loaded_entities(target, packages)
        return cls(jobs, schedules, entities, autouse_resources(target, packages))

    def with_imported(self, target: str | None, packages: Sequence[str]) -> DurableFile:
        """Add the flows that a worker's modules import or rename, unless a name is ambiguous."""
        own_names = {flow.meta.name for flow in self.flows}
        by_name_and_version: dict[tuple[str, str | None], list[Flow[Any, Any]]] = {}
        # The name that a flow shares with its variants stands for the original, so that goes first.
        for flow in sorted(bound_flows(target, packages), key=_is_variant):
            if flow.meta.name not in own_names and _can_be_job(flow):
                by_name_and_version.setdefault((flow.meta.name, flow.meta.version), []).append(flow)
        imported = []
        for (name, _), (first, *namesakes) in by_name_and_version.items():
            if all(is_same_flow(first, flow) for flow in namesakes):
                imported.append(first)
            else:
                advice = "give each its own with flow(..., name=...)"
                notice(f"warning: several flows have the name {name!r}, so none runs: {advice}")
        sources = [os.path.normpath(target or ""), *sorted(packages)]
        return replace(self, imported=imported, sources=sources)

    def engine(self, **settings: Any) -> DurableEngine:
        """Return an engine for the file, not yet started. Raises `ConfigError`."""
        if self.concurrency is not None:
            settings.setdefault("max_concurrency", self.concurrency)
        if self.lease_s is not None:
            settings.setdefault("lease", self.lease_s)
        engine = DurableEngine(
            flows=self.flows,
            schedules=self.schedules,
            entities=self.entities,
            resources=self.resources,
            **settings,
        )
        WorkerEngine(engine).declare(self.sources, self.imported)
        return engine


def load_durable(target: str | None, packages: Sequence[str] = ()) -> DurableFile:
    """Load `FILE[:FLOW]` and packages. Raises FlowLoadError, and `ConfigError` if nothing in them
    can run as a job.

    The file of an integration has a function `holon_durable_file`, which takes the packages.
    """
    if target is not None:
        load = load_public(target).get("holon_durable_file")
        if load:
            return cast("DurableFile", load(packages))
    flows = flows_of_worker(target, packages, has_store=True)
    file = DurableFile.of(target, flows, packages).with_imported(target, packages)
    if not (file.flows or file.imported or file.schedules or file.entities):
        check_can_be_job((flows or bound_flows(target, packages))[0])  # raises the reason
    return file


def _is_variant(flow: Flow[Any, Any]) -> bool:
    return job_name_of(flow) != flow.meta.name


def _with_job_name(flow: Flow[Any, Any]) -> Flow[Any, Any]:
    return flow.with_meta(name=job_name_of(flow)) if _is_variant(flow) else flow


def _can_be_job(flow: Flow[Any, Any]) -> bool:
    try:
        check_can_be_job(flow)
    except ConfigError:  # such as a generator
        return False
    return True
