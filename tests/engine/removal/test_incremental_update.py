"""Incrementally updated arrays equal freshly built ones."""

from random import Random
from typing import Any

import pytest

from tests.support.engine.random_states import ByteChooser
from tests.support.engine.simulator import move_all, random_full_state, with_other_pods
from unmoor.engine.binpacking.scheduler import BinPacker
from unmoor.engine.cluster_state import trim_common_pods
from unmoor.engine.removal.simulator import RemovalSimulator


def snapshot_arrays(packer: BinPacker, columns: tuple[str, ...]) -> list[Any]:
    """Return each node's data in these columns; the other columns are all zero."""
    existing = packer.existing
    index = [packer.columns.index(name) for name in columns]
    signatures = {
        repr(
            (
                signature.sample.namespace,
                signature.sample.metadata.labels,
                signature.anti_affinity_keys,
            )
        ): sorted(existing.locate_pods([signature.number]).tolist())
        for signature in existing.signatures
    }
    return [
        existing.free[:, index].tolist(),
        existing.initial_free[:, index].tolist(),
        existing._is_overcommitted.tolist(),
        existing.is_usable.tolist(),
        [vars(existing.get_node(index)) for index in range(existing.count)],
        existing.get_sizes().tolist(),
        signatures,
    ]


def claims_in_use(packer: BinPacker) -> list[bool]:
    claims = ("waiting", "mine", "here", "data", "shared")
    return [packer.existing.is_claimed("default", name) for name in claims]


@pytest.mark.parametrize("seed", range(60))
def test_updated_arrays_equal_rebuilt_arrays(seed: int) -> None:
    rng = ByteChooser(Random(seed).randbytes(3000))
    state = random_full_state(rng)
    simulator = RemovalSimulator(state, move_all)
    for _ in range(4 if state.nodes else 0):
        simulator.simulate_removal((state.nodes[0].name,))
        if simulator._compiled is not None:
            claims_in_use(simulator._compiled.packer)
        state = with_other_pods(state, rng)
        simulator.update(state)
        if simulator._compiled is not None:
            updated, new = simulator._compiled.packer, BinPacker(state, [])

            assert snapshot_arrays(updated, new.columns) == snapshot_arrays(new, new.columns)
            assert claims_in_use(updated) == claims_in_use(new)


@pytest.mark.parametrize("seed", range(20))
def test_trim_common_pods_keeps_all_differences(seed: int) -> None:
    rng = Random(seed)
    first = tuple(range(rng.randrange(6)))
    second = tuple(index for index in (*first, 7, 8) if rng.random() < 0.6)
    pods: Any = {index: object() for index in range(9)}
    before, after = trim_common_pods(
        tuple(pods[index] for index in first), tuple(pods[index] for index in second)
    )

    assert {id(pod) for pod in before} ^ {id(pod) for pod in after} == {
        id(pods[index]) for index in set(first) ^ set(second)
    }
    assert not before or not after or (before[0] is not after[0] and before[-1] is not after[-1])
