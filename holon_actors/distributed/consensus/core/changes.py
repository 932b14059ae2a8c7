"""Plans the configurations that a change of members goes through. Pure functions.

A change of voters goes through a joint configuration (thesis 4.3), after the new voters have caught
up as learners (thesis 4.2.1). Each function takes a valid configuration and returns a valid one.

A *voter* counts in elections and commits, and a *learner* only receives the log. A *joint*
configuration has both the old and the new voters, and needs a majority of each. The steps of a
change are `prepare`, `enter` and, if the result is joint, `leave`.

"Thesis" refers to sections of Ongaro's thesis on Raft, which `core/raft.py` cites.
"""

from collections import Counter
from collections.abc import Collection
from dataclasses import replace

from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.inputs import ConfigurationChange
from holon_actors.distributed.consensus.core.reasons import (
    DUPLICATE_MEMBER,
    LAST_VOTER,
    NOT_A_MEMBER,
)


def check(configuration: Configuration) -> Configuration:
    """Return the configuration if it is valid. Raises `AssertionError`: an invalid one is a bug."""
    voters = set(configuration.voters)
    outgoing = set(configuration.outgoing)
    learners = set(configuration.learners)
    learners_next = set(configuration.learners_next)
    names = [name for name, _ in configuration.addresses]
    assert names == list(configuration.members), configuration
    assert not learners & (voters | outgoing), configuration
    assert learners_next <= outgoing - voters, configuration
    for group in (
        configuration.voters,
        configuration.outgoing,
        configuration.learners,
        configuration.learners_next,
    ):
        assert list(group) == sorted(set(group)), configuration
    return configuration


def rejection(configuration: Configuration, change: ConfigurationChange) -> tuple[str, str] | None:
    """Return the reason and the member's name if a change is impossible, else None."""
    return (
        _named_twice(change)
        or _already_there(configuration, change)
        or _not_there(configuration, change)
        or _address_taken(configuration, change)
        or _no_voter_left(configuration, change)
    )


def newcomers(change: ConfigurationChange) -> tuple[str, ...]:
    """Return the names of the new voters, which have to catch up first."""
    return (*(name for name, _ in change.add), *change.promote)


def prepare(configuration: Configuration, change: ConfigurationChange) -> Configuration:
    """Add the new members as learners, in one step, as no votes change."""
    new = dict((*change.add, *change.learn))
    return _configuration(
        configuration,
        voters=configuration.voters,
        learners={*configuration.learners, *new},
        addresses={**dict(configuration.addresses), **new},
    )


def enter(configuration: Configuration, change: ConfigurationChange) -> Configuration:
    """Apply the change to a prepared configuration. The result is joint if votes change."""
    gone = {*change.demote, *change.remove}
    new_voters = set(newcomers(change))
    voters = ({*configuration.voters} - gone) | new_voters
    learners = {*configuration.learners} - new_voters - {*change.remove}
    addresses = dict(configuration.addresses)
    if voters == {*configuration.voters}:
        return _configuration(configuration, configuration.voters, learners, addresses)
    return _configuration(
        configuration, voters, learners, addresses, configuration.voters, change.demote
    )


def leave(configuration: Configuration) -> Configuration:
    """Return the configuration that follows a joint one."""
    assert configuration.joint
    return _configuration(
        configuration,
        configuration.voters,
        {*configuration.learners, *configuration.learners_next},
        dict(configuration.addresses),
    )


def _configuration(
    old: Configuration,
    voters: Collection[str],
    learners: Collection[str],
    addresses: dict[str, str],
    outgoing: Collection[str] = (),
    learners_next: Collection[str] = (),
) -> Configuration:
    members = {*voters, *learners, *outgoing}
    member_addresses = [(name, address) for name, address in addresses.items() if name in members]
    configuration = replace(
        check(old),
        voters=tuple(sorted(voters)),
        outgoing=tuple(sorted(outgoing)),
        learners=tuple(sorted(learners)),
        learners_next=tuple(sorted(learners_next)),
        addresses=tuple(sorted(member_addresses)),
    )
    return check(configuration)


def _named_twice(change: ConfigurationChange) -> tuple[str, str] | None:
    new_names = [name for name, _ in (*change.add, *change.learn)]
    names = Counter([*new_names, *change.promote, *change.demote, *change.remove])
    twice = [name for name, times in names.items() if times > 1]
    return (DUPLICATE_MEMBER, twice[0]) if twice else None


def _already_there(
    configuration: Configuration, change: ConfigurationChange
) -> tuple[str, str] | None:
    """Reject a change that adds or promotes a member which is there already.

    An `add` of an existing learner is allowed and makes it a voter, so that an interrupted `add`
    can be repeated.
    """
    addresses = dict(configuration.addresses)
    for name, address in change.add:
        if name in configuration.voters or addresses.get(name, address) != address:
            return DUPLICATE_MEMBER, name
    for name, _ in change.learn:
        if name in addresses:
            return DUPLICATE_MEMBER, name
    for name in change.promote:
        if name in configuration.voters:
            return DUPLICATE_MEMBER, name
    return None


def _not_there(configuration: Configuration, change: ConfigurationChange) -> tuple[str, str] | None:
    for names, eligible in (
        (change.promote, configuration.learners),
        (change.demote, configuration.voters),
        (change.remove, configuration.members),
    ):
        for name in names:
            if name not in eligible:
                return NOT_A_MEMBER, name
    return None


def _address_taken(
    configuration: Configuration, change: ConfigurationChange
) -> tuple[str, str] | None:
    owners = {address: name for name, address in configuration.addresses}
    for name, address in (*change.add, *change.learn):
        owner = owners.setdefault(address, name)
        if owner != name:
            return DUPLICATE_MEMBER, owner
    return None


def _no_voter_left(
    configuration: Configuration, change: ConfigurationChange
) -> tuple[str, str] | None:
    remaining = {*configuration.voters} - {*change.demote, *change.remove}
    if remaining or newcomers(change):
        return None
    return LAST_VOTER, ", ".join(configuration.voters)
