"""Lets callers follow a key: a snapshot, and then its events and broadcasts.

`core.feeds` and `core.members` have the terms and the decisions. A process loads these modules only
once a key is followed.

On the host:

- `feeds` has the feeds of one name, and takes their requests.
- `feed` holds the items of one key until they may leave, and answers its polls.
- `snapshot_turns` runs the handler of a snapshot, and `members_hook` runs `members_changed`.

In the caller's process:

- `relay` polls for all followers of a key, and `snapshot_asks` asks for their snapshots.
- `follower` is one call of `follow`. `callers.frames` makes server-sent events of it.
- `items` decodes an item once for all followers, where that is safe.
"""
