"""A web application with a cookie login and a mounted dashboard, after an outage."""

import asyncio
import socket
from contextlib import asynccontextmanager, nullcontext

import uvicorn
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import RedirectResponse
from starlette.routing import Mount, Route

from holon_actors.viz import dashboard_app
from tests.durable.outage import until_count


def by_cookie(scope):
    return Request(scope).cookies.get("rights")


def site_of(store, authorize=by_cookie):
    async def log_in(request):
        response = RedirectResponse("/ops/jobs")
        response.set_cookie("rights", request.path_params["rights"])
        return response

    dashboard = dashboard_app(store, authorize=authorize)
    return Starlette(routes=[Route("/login/{rights}", log_in), Mount("/ops/jobs", dashboard)])


@asynccontextmanager
async def served(store):
    """Yield the address of the site."""
    server = uvicorn.Server(uvicorn.Config(site_of(store), log_config=None, ws="none"))
    server.capture_signals = nullcontext
    with socket.create_server(("127.0.0.1", 0)) as listener:
        serving = asyncio.create_task(server.serve([listener]))
        try:
            yield f"http://127.0.0.1:{listener.getsockname()[1]}"
        finally:
            server.should_exit = True
            await serving


async def fail(engine, flow, orders):
    """Submit jobs of a `Shop`, and wait for their errors."""
    before = await engine.count(error="HTTP")
    await engine.submit_many(flow, orders, id=lambda order: f"{flow}-{abs(order)}")
    await until_count(engine, before + len(orders), error="HTTP")
