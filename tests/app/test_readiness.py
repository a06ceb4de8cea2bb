"""The controller's log agrees with its readiness probe."""

import asyncio

from structlog.testing import capture_logs

from tests.support.virtual_time import in_virtual_time
from unmoor.app.operator.process import _make_leadership_callback
from unmoor.app.operator.readiness import POLL_S, ReadinessLog
from unmoor.host.systemd import SystemdNotifier
from unmoor.sim.virtual_time import VirtualClock

FORBIDDEN = "forbidden to delete pods"


@in_virtual_time
async def test_ready_is_logged_only_while_the_probe_succeeds():
    clock, problem = VirtualClock(), "waiting for caches to sync"
    readiness = ReadinessLog(lambda: problem)
    announce = _make_leadership_callback(SystemdNotifier({}), readiness, "leading")

    with capture_logs() as log:
        task = asyncio.create_task(readiness.run(clock))
        await clock.sleep(3 * POLL_S)
        problem = FORBIDDEN
        announce(True)
        for problem in (FORBIDDEN, "", FORBIDDEN):  # noqa: B007 - the probe reads it
            await clock.sleep(3 * POLL_S)
        task.cancel()

    assert [(line["event"], line.get("problem")) for line in log] == [
        ("not ready", FORBIDDEN),
        ("leading", None),
        ("ready", None),
        ("not ready", FORBIDDEN),
    ]
