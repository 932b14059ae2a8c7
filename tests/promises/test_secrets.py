"""No secret reaches a response, log, trace, dead letter or dashboard, however its flow fails."""

import asyncio
import json
import logging
import traceback
from typing import Any

import aiohttp
import pytest
from click.testing import CliRunner
from msgpack import packb
from pydantic import BaseModel, SecretStr, ValidationError

from holon_actors import DurableEngine, Engine, Flow, FlowInputError, coerce_input, flow
from holon_actors.cli.main import cli
from holon_actors.durable.admin import job_views
from holon_actors.flows.signatures.schema import masked_input, takes_secrets
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpServer
from holon_actors.persistence.codec import dump_error, error_traceback
from holon_actors.util.values.secret_types import MASK
from tests.distributed.processes import Started
from tests.promises import secret_flows
from tests.promises.secret_flows import CALLS, NO_USER, SECRET, WHOLE, Login
from tests.support.collector import collecting

IN_THIS_PROCESS = [call for call in CALLS if call[0].settings.isolation != "process"]
TAKING = [(called, value) for called, value in CALLS if takes_secrets(called)]


def _name(parameter: Any) -> str:
    return parameter.meta.name if isinstance(parameter, Flow) else "input"


@pytest.mark.parametrize(("called", "value"), TAKING, ids=_name)
async def test_an_engines_error_and_the_shown_input_have_no_secret(called: Any, value: Any) -> None:
    async with Engine() as engine:
        with pytest.raises((TypeError, RuntimeError)) as raised:
            await engine.submit(called, value)
    error: Any = raised.value
    shown = [traceback.format_exception(error), masked_input(called, value), dump_error(error)]
    while error := error.__cause__ or error.__context__:
        shown += [repr(error), error.errors() if isinstance(error, ValidationError) else None]
    assert SECRET not in repr(shown)


def test_an_error_still_names_the_field_and_quotes_what_is_no_secret() -> None:
    class Form(BaseModel):
        age: int
        password: SecretStr

    @flow
    def register(form: Form) -> None: ...

    with pytest.raises(FlowInputError, match=r"\['age'\] Field required$"):
        coerce_input(register, NO_USER)
    with pytest.raises(FlowInputError, match=r"\['age'\] .* integer, got 'old'$"):
        coerce_input(register, {"age": "old", **NO_USER})
    assert masked_input(register, {"age": 7, **NO_USER}) == {"age": 7, "password": MASK}


def test_a_stored_error_has_no_secret_of_a_validation_in_a_group() -> None:
    with pytest.raises(ValidationError) as raised:
        Login.model_validate(NO_USER)
    text = error_traceback(dump_error(ExceptionGroup("logins", [raised.value])))
    assert "Field required" in text
    assert SECRET not in text


@pytest.mark.system
@pytest.mark.parametrize(("called", "value"), IN_THIS_PROCESS, ids=_name)
def test_holon_run_prints_no_secret(called: Any, value: Any, tmp_path: Any) -> None:
    target = f"{secret_flows.__name__}:{called.meta.name}"
    trace, report, items = tmp_path / "trace.json", tmp_path / "report.json", json.dumps([value])
    given = value if isinstance(value, str) else json.dumps(value)
    for options in (
        [given, "--debug", "--trace", f"--trace-file={trace}", f"--report={report}"],
        [items, "--each"],
        [items, "--each", "--keep-going"],
    ):
        ended = CliRunner().invoke(cli, ["run", target, "--input", *options])
        assert "error: " in ended.output
        assert "--help" not in ended.output
        assert SECRET not in ended.output + "".join(each.read_text() for each in tmp_path.iterdir())


@pytest.mark.system
async def test_a_server_has_no_secret_in_responses_log_traces_and_dashboard() -> None:
    seen: list[Any] = []
    with collecting(take=seen.append) as collector:
        server = Started(
            *("serve", secret_flows.__name__, "--http=127.0.0.1:0", "--log-level=debug"),
            *("--traces", collector.url, "--trace-sample=1", "--access-log"),
            *("--dashboard=0", "--control", "--token=admin"),
        )
        try:
            async with aiohttp.ClientSession() as session:
                for called, value in CALLS:
                    seen += await _responses(session, server.said, called.meta.name, value)
                for name in ("submits", "validates", "validates_in_a_process", "fails"):
                    seen += await _failed_calls(session, server.said["dashboard"], name)
        finally:
            seen.append(server.end()[1])
    assert "Field required" in seen[-1]
    assert "password=<SecretStr>" in repr(seen)
    assert [each for each in seen if SECRET in repr(each)] == []


async def _responses(session: Any, said: dict[str, Any], name: str, value: Any) -> list[Any]:
    """Call a flow with JSON, malformed content and a form. Returns the responses."""
    text, found = json.dumps(value), []
    for kind, data in (("json", text), ("json", text[:-1]), ("msgpack", packb(value) + b"more")):
        headers = {"Content-Type": f"application/{kind}"}
        async with session.post(f"{said['http']}/{name}", data=data, headers=headers) as response:
            assert response.status >= 400
            found.append(await response.text())
    if isinstance(value, dict) and all(isinstance(each, str) for each in value.values()):
        async with session.post(f"{said['http']}/{name}", data=value) as response:
            found.append(await response.text())
    return found


async def _failed_calls(session: Any, dashboard: str, name: str) -> list[Any]:
    """Return the pages of the dashboard about the failures of a flow."""
    found = []

    async def page(route: str, **query: Any) -> Any:
        url, token = f"{dashboard.rstrip('/')}/api/{route}", "Bearer admin"
        async with session.get(url, params=query, headers={"Authorization": token}) as response:
            found.append(await response.json())
        return found[-1]

    async with asyncio.timeout(30):
        while not (causes := (await page("flow", name=name))["causes"]):
            found.clear()
    for cause in causes:
        for call in cause["calls"]:
            await page("call", engine=call["engine"], flow=name, n=call["number"])
    return found


@pytest.mark.system
async def test_a_secret_in_a_path_or_query_is_in_no_response_and_no_log(caplog: Any) -> None:
    @flow(http="GET /reset/{token}")
    def reset(token: secret_flows.Long, old: secret_flows.Long) -> None: ...

    caplog.set_level(logging.INFO, "holon_actors")
    async with HttpServer(port=0, flows=[reset], access_log=True) as server:
        url = f"{server.address}/reset/{SECRET}?old={SECRET}"
        async with aiohttp.request("GET", url) as response:
            assert response.status == 422
            assert SECRET not in await response.text()
    assert "GET '/reset/{token}' 422" in caplog.text
    assert SECRET not in caplog.text


@pytest.mark.system
async def test_grpc_has_no_secret_in_its_status_and_log(caplog: Any) -> None:
    names = ("alone", "before", "after", "broken", "validates")
    calls = [(called, value) for called, value in CALLS if called.meta.name in names]
    async with (
        GrpcServer(port=0, flows=[called for called, _ in calls]) as server,
        GrpcClient(server.address) as client,
    ):
        for called, value in calls:
            with pytest.raises(Exception, match=called.meta.name) as raised:
                await client.call(called.meta.name, value)
            assert SECRET not in "".join(traceback.format_exception(raised.value))
    assert SECRET not in caplog.text


@pytest.mark.parametrize("value", [WHOLE, NO_USER])
async def test_the_dashboard_hides_the_input_of_a_job_submitted_by_name(value: Any) -> None:
    async with DurableEngine(":memory:", flows=[secret_flows.fails]) as engine:
        job = await engine.submit("fails", value)
        with pytest.raises(Exception, match=r"no account|Field required"):
            await job
        details = await job_views.details(engine._jobs, job.id, with_values=True)
        values = await job_views.job_values(engine._jobs, job.id)
    assert values == {"input": json.dumps(MASK)}
    assert SECRET not in repr(details)
