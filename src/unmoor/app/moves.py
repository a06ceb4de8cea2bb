"""Reports the pods that a command of the CLI moves, as the controller would."""

from msgspec.structs import replace

from unmoor.app.observability.logging import print_move
from unmoor.lifecycle.moves.events import build_events
from unmoor.model.move_record import MoveRecord
from unmoor.runtime.ports import Api, Clock
from unmoor.runtime.recorder import EventRecorder


async def report_move(api: Api, clock: Clock, move: MoveRecord) -> MoveRecord:
    """Log and publish an eviction that was just sent without a reconcile loop."""
    now = clock.now().wall
    accepted = replace(move, moved_at=now.replace(microsecond=0))
    print_move(accepted)
    recorder = EventRecorder(api, clock)
    for event in build_events(accepted):
        recorder.publish(event, now)
    await recorder.flush()
    return accepted
