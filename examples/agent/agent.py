"""An agent of pydantic-ai as a durable job: it calls a model and tools, and waits for approvals."""

import os
from itertools import count
from pathlib import Path

from model import generate
from pydantic_ai import Agent, DeferredToolRequests, DeferredToolResults, ToolCallPart, ToolDenied
from pydantic_ai.models.function import FunctionModel

from holon_actors import NotFound, flow, flows, needs
from holon_actors.durable import DurableEngine
from holon_actors.integrations.http import FileResponse
from holon_actors.integrations.pydantic_ai import HolonDurability
from holon_actors.jobs import JobNotFound

support: Agent[None, str | DeferredToolRequests] = Agent(
    os.environ.get("AGENT_MODEL") or FunctionModel(stream_function=generate),
    name="support",
    instructions="You help with orders. Look an order up before you refund it.",
    output_type=[str, DeferredToolRequests],
    capabilities=[HolonDurability(model_options={"retries": 3})],
)


def shown(tool: str, result: str) -> str:
    flows.emit({"tool": tool, "result": result})
    return result


@support.tool_plain
async def look_up(order: int) -> str:
    """Describe an order."""
    return shown("look_up", f"order {order} is a teapot for 24 euros")


@support.tool_plain(requires_approval=True)
async def refund(order: int) -> str:
    """Refund an order."""
    # With this key, a payment provider ignores the second request after a crash.
    print(f"refunding order {order}, key {flows.idempotency_key()}", flush=True)
    return shown("refund", f"order {order} is refunded")


async def decision(call: ToolCallPart, turn: int) -> bool | ToolDenied:
    tool, order = call.tool_name, call.args_as_dict()["order"]
    flows.emit({"question": f"Allow {tool} of order {order}?", "turn": turn})
    try:  # each question has its own event, so a second click approves nothing else
        is_approved = await flows.wait_for_event(f"approval-{turn}", bool, timeout="3d")
    except flows.FlowTimeout:
        is_approved = False
    return is_approved or ToolDenied(shown(tool, f"the {tool} was not approved"))


@flow(durable=True, http="POST /agent")
async def agent(request: str) -> str:
    result, turns = await support.run(request), count(1)
    while isinstance(result.output, DeferredToolRequests):
        decisions = DeferredToolResults()
        for call in result.output.approvals:
            decisions.approvals[call.tool_call_id] = await decision(call, next(turns))
        history = result.all_messages()
        result = await support.run(message_history=history, deferred_tool_results=decisions)
    return result.output


@flow(http="POST /agent/{job}/approvals/{turn}")
async def approve(
    job: str, turn: int, approved: bool, *, engine: DurableEngine = needs(DurableEngine)
) -> bool:
    try:
        return await engine.send_event(job, f"approval-{turn}", approved, key=str(turn))
    except JobNotFound:
        raise NotFound(f"there is no job {job!r}") from None


@flow(http="GET /")
def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("page.html"))
