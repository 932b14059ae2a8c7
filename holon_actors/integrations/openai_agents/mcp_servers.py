"""Makes each call to an MCP server a step of the running job.

A *job* is one run of a durable function. A *step* (`flows.record`) is a call whose result the job
stores, so that a *replay* of the job's code gets that result without repeating the call. The
program connects to the server itself, outside of its jobs.
"""

from typing import Any

from agents.mcp import MCPServer
from mcp.types import CallToolResult, Tool
from pydantic import BaseModel

from holon_actors import flows
from holon_actors.integrations.openai_agents.proxy import Proxy


class DurableServer(Proxy):
    """An MCP server of a durable agent."""

    def __init__(self, server: MCPServer) -> None:
        self.original = server

    async def list_tools(self, *args: Any, **kwargs: Any) -> Any:
        """Return the server's tools. A replay gets the same ones, even if they have changed."""
        if not flows.in_durable_function():
            return await self.original.list_tools(*args, **kwargs)

        async def request() -> Any:
            return [_as_sent(tool) for tool in await self.original.list_tools(*args, **kwargs)]

        stored = await flows.record(f"{self.original.name}.list_tools", request)
        return [Tool.model_validate(tool) for tool in stored]

    async def call_tool(self, tool_name: str, arguments: Any, *args: Any, **kwargs: Any) -> Any:
        """Call one of the server's tools."""
        if not flows.in_durable_function():
            return await self.original.call_tool(tool_name, arguments, *args, **kwargs)

        async def request() -> Any:
            return _as_sent(await self.original.call_tool(tool_name, arguments, *args, **kwargs))

        stored = await flows.record(f"{self.original.name}.{tool_name}", request, key=arguments)
        return CallToolResult.model_validate(stored)


def _as_sent(message: BaseModel) -> dict[str, Any]:
    return message.model_dump(mode="json", by_alias=True, exclude_unset=True)
