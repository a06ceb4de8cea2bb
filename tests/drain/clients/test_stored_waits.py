"""When the waits of a client are written to their node."""

from msgspec.structs import replace

from tests.support.builders import at
from unmoor.drain.clients import waits
from unmoor.drain.clients.waits import Wait
from unmoor.model.moment import HOUR


def test_a_silent_wait_is_stored_again_only_when_its_client_returns():
    moved = Wait(at(-HOUR), asked_at=at(-HOUR), is_held=True)
    stored = {"moved": moved, "held": replace(moved, asked_at=at(-5))}

    resumed = waits.resume(stored, at(0))
    returned = {**resumed, "moved": replace(resumed["moved"], asked_at=at(0))}

    assert not waits.is_outdated(stored, resumed)
    assert waits.is_outdated(stored, returned)
