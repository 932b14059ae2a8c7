"""The kernel's part of remote children. A reader of the local kernel can skip this package.

A *remote child* has its mailbox and its supervisor on one node, its *home*, and its instance on
another, its *host*. `holon_actors.actors.placement` connects the two.

The modules:

- At home: `forwarding_cell` keeps the mailbox, and has many messages in flight.
- On the host: `guest_cell` runs the instance.
- A move to another host: `finishing` waits until `subtree_work` finds no more work, with a `gate`
  at each mailbox.
"""
