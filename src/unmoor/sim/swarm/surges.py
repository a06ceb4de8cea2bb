"""Surges in a swarm run. The seed's workloads stay as they are; only the request is added."""

from __future__ import annotations

from random import Random
from typing import NamedTuple

from unmoor.model import names

COVERAGE_POINTS = ("surges started", "surges undone")


class SurgeRequest(NamedTuple):
    """The settings and the annotations of the workloads' namespace."""

    settings: dict[str, str]
    annotations: dict[str, str]


NONE = SurgeRequest({}, {})


def draw_request(seed: int) -> SurgeRequest:
    """Ask for surges in a quarter of the seeds. Some have a timeout that slow pods miss."""
    rng = Random(f"swarm/surges/{seed}")
    if rng.randrange(4):
        return NONE
    settings = {"timing.surgeTimeout": rng.choice(("5s", "2m", "10m"))}
    if rng.randrange(3):
        return SurgeRequest(settings, {names.SURGE: names.TRUE})
    return SurgeRequest(settings | {"unmoor.surge": "all"}, {})
