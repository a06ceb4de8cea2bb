"""A persistent problem is logged only once.

The whole process runs at the production log level for an hour of virtual time.
"""

import io
import json
from collections import Counter
from typing import Any

import pytest

from tests.support.scenarios import objects
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from tests.support.sim import planted_bugs
from unmoor.app.observability.logging import LogObserver, configure_logging
from unmoor.model import names
from unmoor.model.core.meta import JSON, Ref
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.virtual_time import run

HOUR_S = 3600.0
MAX_REPEATS = 1

INVALID_OBJECTS: dict[str, tuple[Ref, JSON]] = {
    "linked-nonsense": objects.machine(
        "bad", node_pool="red", annotations={names.LINKED: "nonsense"}
    ),
    "linked-foreign": objects.machine(
        "bad", node_pool="red", annotations={names.LINKED: "aws:///us-east-1a/i-1"}
    ),
    "nothing-suits": objects.machine(
        "bad",
        node_pool="red",
        requirements=[{"key": names.INSTANCE_TYPE, "operator": "In", "values": ["no.such"]}],
    ),
    "bad-request": objects.machine("bad", node_pool="red", resources={"requests": {"cpu": "lots"}}),
    "bad-provisioner": objects.provisioner("bad", ttlSecondsAfterEmpty=-1),
}


@pytest.fixture
def stream() -> io.StringIO:
    buffer = io.StringIO()
    configure_logging(level="info", log_format="json", stream=buffer)
    return buffer


async def _run_for_an_hour(*invalid: tuple[Ref, JSON]) -> None:
    env = Environment(
        0, cloud=planted_bugs.make_cloud, types=planted_bugs.TYPES_BY_NAME, delays=FAST_DELAYS
    )
    log_observer = LogObserver(env.clock)
    process = ControllerProcess(
        env, OperatorOptions(namespace=NAMESPACE, lease=None), observers=(log_observer,)
    )
    for ref, _ in invalid:
        env.server.store.tables[ref.kind].crd_schema = None  # an older CRD may have admitted it
    async with env:
        base = (objects.namespace(NAMESPACE), objects.settings(NAMESPACE))
        for ref, body in (*base, objects.provisioner("red"), *invalid):
            await env.api.create(ref, body)
        await process.start()
        await env.clock.sleep(HOUR_S)
        await process.stop()


def count_lines(stream: io.StringIO) -> Counter[str]:
    """Count each distinct log line, ignoring its timestamp."""
    lines: list[dict[str, Any]] = [json.loads(line) for line in stream.getvalue().splitlines()]
    return Counter(
        json.dumps({key: value for key, value in line.items() if key != "time"}, sort_keys=True)
        for line in lines
    )


@pytest.mark.parametrize("name", INVALID_OBJECTS)
def test_persistent_problem_is_logged_once(name: str, stream: io.StringIO) -> None:
    run(_run_for_an_hour(INVALID_OBJECTS[name]))
    counts = count_lines(stream)
    relevant = [line for line in counts if '"bad"' in line or "nonsense" in line or "i-1" in line]

    assert relevant, "the problem was not logged"
    assert {line: count for line, count in counts.items() if count > MAX_REPEATS} == {}
    assert len(relevant) <= 6, relevant
