"""An MCP server on stdin and stdout."""

from mcp.server.mcpserver import MCPServer

server = MCPServer("shop")


@server.tool()
def price(item: str) -> str:
    return "24 euros"


server.run()
