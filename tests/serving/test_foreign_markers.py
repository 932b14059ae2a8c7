"""Parameters that FastAPI would have filled."""

from functools import partial
from typing import Annotated

import pytest

pytest.importorskip("fastapi")

from fastapi import Cookie, Depends, Header, Query, Security

from holon_actors import ConfigError, HttpServer, flow, flows, needs, resource
from holon_actors.integrations.grpc import GrpcServer
from tests.integrations.http.kit import in_process


def guarded(number: int, *, who: str = Depends(str)) -> str:
    return who


def secured(who: Annotated[str, Security(str)] | None = None): ...
def with_header(who: str = Header("")): ...
def with_cookie(who: Annotated[str, Cookie()]): ...


@pytest.mark.parametrize("server", [HttpServer, GrpcServer])
@pytest.mark.parametrize(
    ("served", "equivalent"),
    [
        (guarded, "needs"),
        (secured, "needs"),
        (with_header, "headers"),
        (with_cookie, "cookies"),
        (flows.parallel([abs, guarded]), "needs"),
        (flows.validate(bool, "zero") | flow(guarded, retries=1), "needs"),
    ],
)
def test_a_marker_stops_the_server_and_the_error_names_the_equivalent(server, served, equivalent):
    with pytest.raises(ConfigError, match=f"parameter 'who'.*{equivalent}"):
        server(flows={"it": served})


async def test_a_query_and_a_marker_that_holon_replaces_are_served():
    @resource
    def user() -> str:
        return "ada"

    def shared(times: int = Query(1, le=2), *, who: Annotated[str, Depends(str)] = needs(user)):
        return who * times

    async with in_process({"GET /a": shared, "/b": partial(guarded, who="bob")}) as http:
        assert (await http.get("/a?times=2")).json() == "adaada"
        assert (await http.get("/a?times=3")).status_code == 422
        assert (await http.post("/b", json=1)).json() == "bob"


def test_a_guard_of_a_later_stage_is_refused():
    with pytest.raises(ConfigError, match="parameter 'who' has Depends"):
        HttpServer(flows={"it": flow(abs) | guarded})
