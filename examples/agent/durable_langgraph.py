"""Runs a graph of LangGraph in a job, which waits in place of the graph's interrupts."""

from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from langgraph.checkpoint.sqlite.aio import AsyncSqliteSaver
from langgraph.types import Command

from holon_actors import flows, needs, resource


@resource
async def checkpointer():
    async with AsyncSqliteSaver.from_conn_string("checkpoints.db") as saver:
        yield saver


async def run_graph(builder, given):
    async def step(saver=needs(checkpointer)):
        state = await advance(builder.compile(checkpointer=saver), given)
        return JsonPlusSerializer().dumps_typed([state, state.pop("__interrupt__", [])])

    while True:
        state, questions = JsonPlusSerializer().loads_typed(await flows.record("graph", step))
        if not questions:
            return state
        try:
            flows.set_progress(questions[0].value)
        except ValueError:  # The question is too large, or Holon cannot store its class.
            flows.set_progress(str(questions[0].value)[:10_000])
        given = Command(resume={questions[0].id: await flows.wait_for_event("resume")})


async def advance(graph, given):
    call = flows.current_call()
    step_key = flows.idempotency_key()
    config = {"configurable": {"thread_id": call.job_id}, "metadata": {"step_key": step_key}}
    saved = await graph.aget_state(config)
    is_new = (saved.metadata or {}).get("step_key") != step_key
    if is_new and hasattr(given, "resume"):
        is_new = is_asked(given, saved.interrupts)
        if is_new and call.attempt > 1:
            # A node that has failed after the reply still lists its question. See if it asks again.
            state = await graph.ainvoke(None, config, durability="sync")
            if not is_asked(given, state.get("__interrupt__", [])):
                return state
    return await graph.ainvoke(given if is_new else None, config, durability="sync")


def is_asked(reply, questions):
    return any(question.id in reply.resume for question in questions)
