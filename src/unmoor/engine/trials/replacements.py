"""Suggests replacements for nodes that go at any price, as in a rollout."""

from __future__ import annotations

from zlib import crc32

import numpy as np

from unmoor.engine.results import NewNodeClaim
from unmoor.engine.trials.packing import Packing
from unmoor.engine.trials.problem import TrialProblem
from unmoor.engine.trials.values import RoomValues


def suggest_replacements(problem: TrialProblem, trials: int) -> list[list[NewNodeClaim]]:
    """Return different sets of NodeClaims, each of which replaces all the removable nodes."""
    rng = np.random.default_rng(crc32(np.sort(problem.nodes.free).tobytes()))
    room = RoomValues(pod.replicas for pods in problem.pods for pod in pods)
    found: set[tuple[int, ...]] = set()
    for _ in range(trials):
        packing = Packing(problem, None, range(len(problem.removable)), rng)
        packing.lift_limits()
        if trial := packing.run(room):
            found.add(tuple(sorted(trial.launched)))
    return [[problem.node_claims[offering] for offering in launched] for launched in sorted(found)]
