"""Links between actor systems, and references to actors of other nodes.

Bottom up: `packets` (bytes), `session` (order, loss and silence between two nodes), `conversation`
(the envelopes of one session), `link` (a peer, session after session), `node` (transports, links
and timer of one system) and `remote_ref` (the references that users hold).

Where to make a change:

- A wait on a link that must not count while data moves: `silence_limits.py`.
- Whether a slow peer is still sending: `inflow.py`; for Raft,
  `holon_actors/distributed/consensus/member/transit_watch.py`.
- What is kept of an error that is sent or stored: `error_details.py`.
"""
