"""The image gets what it is built from, and runs `holon` without a shell in between."""

from __future__ import annotations

import json
import re
import shlex
import tomllib

from holon_actors.cli.command_list import COMMANDS
from tests.deploy.deployed import DIRECTORIES, REPOSITORY, container_of, kustomization, workloads

DOCKERFILE = (REPOSITORY / "Dockerfile").read_text().replace("\\\n", "")
PROJECT = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())


def arguments_of(instruction: str) -> list[str]:
    return re.findall(rf"^{instruction} +(.*)$", DOCKERFILE, re.MULTILINE)


def test_signals_reach_the_command() -> None:
    (entry,) = arguments_of("ENTRYPOINT")
    assert json.loads(entry) == ["holon"]
    assert "holon" in PROJECT["project"]["scripts"]
    assert {container_of(each)["args"][0] for each in workloads()} <= COMMANDS.keys()


def test_the_last_stage_compiles_the_standard_library_while_it_may_write() -> None:
    last_stage = DOCKERFILE.rpartition("\nFROM ")[2]
    as_root, _, _ = last_stage.partition("\nUSER ")
    assert "RUN python -m compileall -q /usr/local/lib" in as_root


def test_it_has_every_extra_that_a_command_can_ask_for() -> None:
    (extras,) = re.findall(r'pip install .*"\.\[(.*)\]"', DOCKERFILE)
    sources = (file.read_text() for file in (REPOSITORY / "holon_actors").rglob("*.py"))
    asked = {name for text in sources for name in re.findall(r'MissingExtra\(\s*"(\w+)"', text)}
    assert {"http", "grpc", "kafka", "redis", "viz"} <= asked
    offered = PROJECT["project"]["optional-dependencies"].keys()
    # Only an application's own imports ask for these.
    assert asked - {"agents", "celery", "testing"} <= set(extras.split(",")) <= offered


def test_it_runs_as_the_user_of_the_pods() -> None:
    (user,) = arguments_of("USER")
    for workload in workloads():
        pod = workload["spec"]["template"]["spec"]["securityContext"]
        assert user == f"{pod['runAsUser']}:{pod['runAsGroup']}"


def test_what_it_copies_is_there_and_not_ignored() -> None:
    rules = (REPOSITORY / ".dockerignore").read_text().splitlines()
    copied = [shlex.split(each)[:-1] for each in arguments_of("COPY") if "--from" not in each]
    names = {name for each in copied for name in each}
    assert names
    for name in names:
        assert (REPOSITORY / name).exists()
        assert f"!{name}" in rules


def test_the_package_is_built_from_what_is_copied() -> None:
    wheel = PROJECT["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
    needed = {PROJECT["project"]["readme"], *PROJECT["project"]["license-files"], *wheel}
    copied = " ".join(arguments_of("COPY")).split()
    assert {name.partition("/")[0] for name in needed} <= set(copied)


def test_all_manifests_use_the_same_image() -> None:
    assert all(kustomization(each)["images"] == kustomization()["images"] for each in DIRECTORIES)
