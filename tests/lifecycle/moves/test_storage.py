"""The records of a command stay within the size of an object."""

import msgspec

from tests.support.builders import NOW, disruption, make_view, moment, replace_fields
from unmoor.lifecycle.disruption.cleanup import find_prunable
from unmoor.lifecycle.moves import storage
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.move_record import MAX_STORED_BYTES, MoveRecord, StoredMoves
from unmoor.model.state.observations import Observation, QueryKind

COMMAND = disruption("drift-1", method="drift", phase=DisruptionPhase.DELETING)


def make_moves(count):
    fields = {"moved_at": NOW, "command": COMMAND.name, "cause": "x" * 300}
    return [MoveRecord(uid=f"uid-{i}", pod="p" * 253, **fields) for i in range(count)]


def store(command, moves):
    """Return the command after one step."""
    seen = {(QueryKind.MOVE, move.uid): Observation(moment(), move) for move in moves}
    for patch in storage.reconcile(
        make_view(command, observations=seen), "", None, moment()
    ).effects:
        stored = msgspec.convert(patch.body["status"]["podMoves"], StoredMoves)
        command = replace_fields(command, status__pod_moves=stored)
    return command


def test_a_large_command_counts_what_it_leaves_out_once_and_keeps_overrides():
    moves = make_moves(5_000)
    moves[-1] = replace_fields(moves[-1], overridden=("PDB web",))

    command = store(store(COMMAND, moves[:3_000]), moves)

    stored = command.status.pod_moves
    assert len(stored.records) + stored.omitted == 5_000
    assert stored.records[-1] == moves[-1]
    assert len(msgspec.json.encode(stored.records)) <= MAX_STORED_BYTES
    assert store(command, moves) is command


def test_a_large_spec_leaves_less_room():
    command = store(replace_fields(COMMAND, spec__reason="x" * 1_000_000), make_moves(1_000))

    assert command.status.pod_moves.records
    assert len(msgspec.json.encode(command)) <= storage.MAX_OBJECT_BYTES


def test_manual_drains_never_run_and_do_not_displace_commands():
    drains = [disruption(f"drain-{i}", method="drain", nodes=()) for i in range(2)]
    done = disruption("a-drift", method="drift", phase=DisruptionPhase.SUCCEEDED)
    view = make_view(done, *drains, settings=Settings(disruption_history_limit=1))

    assert not any(drain.is_running for drain in drains)
    assert [command.name for command in find_prunable(view, moment(86_400))] == ["drain-0"]
