"""SQLAlchemy still lets one row have its own loader for a relationship."""

import pytest


@pytest.mark.slow
def test_a_relationship_that_was_not_stored_raises_but_can_be_assigned():
    pytest.importorskip("sqlmodel")
    from sqlalchemy.orm import Session
    from sqlalchemy.orm.exc import DetachedInstanceError

    from holon_actors.persistence.codec import values
    from tests.durable.clubs import Club, Player

    original = Player(name="Ada", club=Club(name="Rovers"))
    with Session() as session:
        session.add(original)
        player = values.load(values.dump(original))
    with pytest.raises(DetachedInstanceError):
        str(player.club)
    player.club = Club(name="United")
    assert player.club.players == [player]
