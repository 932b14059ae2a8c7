"""Members without a vote, for large clusters. A cluster without them runs none of this.

A few *voters* run `swim` among themselves. Each *non-voter* has a link to one of them, its
*keeper*. The *roster* has a *row* for each member of either role. A keeper sends each of its
non-voters a *feed*: all present rows, and then the changes. The voters also feed each other.

An idle non-voter costs only the pings of its link, by which the keeper knows that it runs. Once
that link is lost, the voters dial it, and only a majority of them can declare it down.

The modules:

- `roster`: the rows, and which of two is newer.
- `wire`: the one message, and its checks.
- `effects`: what the cores read of the links, and what they return.
- `keeper`: the core of a voter, which merges the rows that it receives.
- `feeds`: what a voter has sent to whom.
- `failures`: how voters suspect a non-voter, and declare it down.
- `non_voter`: the core of a non-voter, which copies its keeper's roster.
- `keeper_search`: which voter a non-voter asks next.
- `shell`: the timer, the links and the log. All other modules are pure.
"""
