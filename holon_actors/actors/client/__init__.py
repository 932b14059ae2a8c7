"""`ClusterClient`: calls keys from a process that is no member of their cluster.

A program creates a client and its references at import time, and uses them in many threads, event
loops and forks. So they hold no connection. Each *run* of a client has its own actor system, which
starts at the first message on an event loop. `keyed.lanes` has the protocol.

- `cluster_client` is the public class, and `options` checks its arguments.
- `runs` starts a run, and closes it however its event loop or its process ends.
- `refs` has the references, which find the present run at each call.
"""
