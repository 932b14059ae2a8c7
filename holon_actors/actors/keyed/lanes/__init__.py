"""Calls to keys from a *client:* a process that is no member, and that no node waits for.

A client sends each message straight to its key's host, over a *lane.* `core.lanes` has the rules of
a lane, and `core.host_search` decides whom a client asks for the hosts. This is their shell.

- `server` is a member's side: it names the hosts, and takes the messages of lanes.
- `route` is a client's end of one lane, and `router` has all lanes of one name.
- `caller` has the routers of one actor system, and closes the links that they no longer need.

The public classes are in `actors.client` and `blocking.cluster_client`.
"""
