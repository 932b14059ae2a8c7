"""An MCP server on standard input and output, whose one tool returns the id of its process."""

import os

from mcp.server import MCPServer

server = MCPServer("tools")


@server.tool()
def get_pid() -> int:
    return os.getpid()


server.run()
