"""The recipe for LangGraph in the manual of Holon 0.4, which users have copied."""

from dataclasses import replace
from functools import partial
from uuid import NAMESPACE_OID, uuid5

from langchain_core.messages import BaseMessage
from langchain_core.runnables import RunnableLambda
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from langgraph.errors import GraphInterrupt, ParentCommand
from langgraph.graph.state import CompiledStateGraph
from langgraph.types import Command

from holon_actors import flows

CODEC = JsonPlusSerializer()


def record_nodes(builder):
    for channel in builder.channels.values():
        if hasattr(channel, "operator"):
            channel.operator = partial(with_stable_ids, channel.operator)
    for name, node in builder.nodes.items():
        if isinstance(inner := node.runnable, CompiledStateGraph):
            record_nodes(inner.builder)
            node.runnable = inner.copy({"nodes": inner.builder.compile().nodes})
        else:
            node.runnable = recorded(name, inner)


def with_stable_ids(reducer, old, new):  # random ids would differ in a replay
    given = repr((old, new))
    merged, seed = reducer(old, new), NAMESPACE_OID
    for message in merged if isinstance(merged, list) else ():
        if isinstance(message, BaseMessage) and message.id:
            if message.id not in given:
                message.id = str(uuid5(seed, repr(message.content)))
            seed = uuid5(seed, message.id)
    return merged


def recorded(name, runnable):
    async def node(state, config):
        async def run():
            try:
                return False, CODEC.dumps_typed(await runnable.ainvoke(state, config))
            except ParentCommand as left:
                command = left.args[0]
                graph = Command.PARENT if command.graph == Command.PARENT else None
                return False, CODEC.dumps_typed(replace(command, graph=graph))
            except GraphInterrupt as interrupt:
                saved = config["configurable"]["__pregel_checkpointer"].storage["job"]
                if config["configurable"]["checkpoint_ns"] in saved:
                    raise RuntimeError(f"add the subgraph of {name} as a node") from None
                return True, CODEC.dumps_typed(interrupt.args[0])

        key = [str(config["metadata"][each]) for each in ("langgraph_step", "langgraph_path")]
        is_interrupt, data = await flows.record(name, run, key=key)
        if is_interrupt:
            raise GraphInterrupt(CODEC.loads_typed(data))
        return CODEC.loads_typed(data)

    return RunnableLambda(node)


async def run_graph(builder, given):
    graph = builder.compile(checkpointer=InMemorySaver())
    config = {"configurable": {"thread_id": "job"}}
    with flows.inline_executor():  # for the sync functions of edges
        while "__interrupt__" in (state := await graph.ainvoke(given, config)):
            given = Command(resume=await flows.wait_for_event("resume"))
    return state
