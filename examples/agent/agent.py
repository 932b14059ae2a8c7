"""An agent as a durable job: it calls a model and tools, and waits for approvals."""

from pathlib import Path

from model import Message, ToolCall, generate

from holon_actors import NotFound, Rejected, flow, flows, needs
from holon_actors.durable import DurableEngine
from holon_actors.integrations.http import FileResponse
from holon_actors.jobs import JobNotFound

TURNS_MAX = 10


@flow(http=False)
async def ask_model(messages: list[Message]) -> Message:
    reply = Message("assistant", "")
    async for part in generate(messages):
        if isinstance(part, ToolCall):
            reply.call = part
        else:
            flows.emit({"token": part})
            reply.text += part
    return reply


@flow(http=False)
async def look_up(order: int) -> str:
    return f"order {order} is a teapot for 24 euros"


@flow(http=False)
async def refund(order: int) -> str:
    # With this key, a payment provider ignores the second request after a crash.
    print(f"refunding order {order}, key {flows.idempotency_key()}", flush=True)
    return f"order {order} is refunded"


TOOLS = {"look_up": look_up, "refund": refund}
NEED_APPROVAL = {"refund"}


async def is_approved(call: ToolCall, turn: int) -> bool:
    flows.emit({"question": f"Allow {call.name} of order {call.order}?", "turn": turn})
    try:  # each question has its own event, so a second click approves nothing else
        return await flows.wait_for_event(f"approval-{turn}", bool, timeout="3d")
    except flows.FlowTimeout:
        return False


@flow(durable=True, http="POST /agent")
async def agent(request: str) -> str:
    messages = [Message("user", request)]
    for turn in range(TURNS_MAX):
        reply = await ask_model(messages)
        if (call := reply.call) is None:
            return reply.text
        if call.name in NEED_APPROVAL and not await is_approved(call, turn):
            result = f"the {call.name} was not approved"
        else:
            result = await TOOLS[call.name](call.order)
        flows.emit({"tool": call.name, "result": result})
        messages += [reply, Message("tool", result)]
    raise Rejected(f"the agent has no answer after {TURNS_MAX} turns")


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
