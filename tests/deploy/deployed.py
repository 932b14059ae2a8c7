"""Reads the files for Kubernetes, and knows which settings the commands have."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import yaml

from holon_actors.cli.main import cli
from holon_actors.cli.options.configuration import SECRETS

REPOSITORY = Path(__file__).resolve().parents[2]
KUBERNETES = REPOSITORY / "docs/deploy/kubernetes"
KEYED = KUBERNETES / "keyed"
DIRECTORIES = sorted(file.parent for file in KUBERNETES.rglob("kustomization.yaml"))
NAMESPACE = "shop"
SYSTEMD = REPOSITORY / "docs/deploy/systemd"

Document = dict[str, Any]


def kustomization(directory: Path = KUBERNETES) -> Document:
    """Return the file that lists the others."""
    found: Document = yaml.safe_load((directory / "kustomization.yaml").read_text())
    return found


def documents(*directories: Path) -> list[Document]:
    """Return the manifests of these directories, or of all."""
    texts = [
        (directory / name).read_text()
        for directory in directories or DIRECTORIES
        for name in kustomization(directory)["resources"]
    ]
    return [each for text in texts for each in yaml.safe_load_all(text)]


def workloads(*directories: Path) -> list[Document]:
    """Return the manifests that have pods."""
    return [each for each in documents(*directories) if "template" in each.get("spec", {})]


def directory_of(workload: Document) -> Path:
    """Return the directory whose kustomization has a workload."""
    return next(each for each in DIRECTORIES if workload in workloads(each))


def container_of(workload: Document) -> Document:
    """Return the only container."""
    (found,) = workload["spec"]["template"]["spec"]["containers"]
    return dict(found)


def environment_of(workload: Document, pod: str) -> dict[str, str]:
    """Return the environment of a container, as a pod of that name has it."""
    fields = {"metadata.name": pod, "metadata.namespace": NAMESPACE, "status.podIP": f"{pod}.ip"}
    values: dict[str, str] = {}
    for each in container_of(workload)["env"]:
        value = each.get("value") or fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
        for name, known in values.items():
            value = value.replace(f"$({name})", known)
        values[each["name"]] = value
    return values


def settings_of(command: str) -> dict[str, click.Parameter]:
    """Return the parameters of a command by flag and by the name in the environment."""
    found = cli.get_command(click.Context(cli), command)
    assert found is not None
    return dict(_named(found))


def _named(command: click.Command) -> Iterator[tuple[str, click.Parameter]]:
    for parameter in command.params:
        for flag in parameter.opts:
            yield flag, parameter
        if isinstance(parameter.envvar, str):
            yield parameter.envvar, parameter
            if SECRETS.intersection(parameter.opts):
                yield f"{parameter.envvar}_FILE", parameter
