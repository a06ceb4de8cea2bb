"""What the status says while a controller rolls out a good or a bad template."""

import pytest

from tests.support.scenarios import fleet
from tests.support.scenarios.fleet import POOL
from tests.support.sim.simulated_cluster import STANDALONE, SimulatedCluster
from unmoor.analysis.rollout.schema import build_report
from unmoor.analysis.rollout.status import get_status
from unmoor.analysis.status.report import build_status
from unmoor.analysis.status.schema import ControllerState, ControllerStatus
from unmoor.analysis.status.setup import UNMOOR, Setup
from unmoor.reports.render.rollout_text import format_report
from unmoor.sim.virtual_time import run

pytestmark = pytest.mark.slow


async def follow(labels, last_state):
    """Return the text of the status every 20 seconds, until it has this state."""
    texts = []
    async with SimulatedCluster(STANDALONE) as cluster:
        await fleet.start(cluster, timing__workloadRecoveryTimeout="200s")
        fleet.edit(cluster, "2", labels)
        for _ in range(60):
            await cluster.run_for(20)
            view, now = cluster.view.freeze(), cluster.env.clock.now()
            report = build_report([get_status(view, now, view.node_pool(POOL))])
            texts.append(" ".join(map(str.strip, format_report(report, now.wall))))
            if report.state == last_state:
                return texts
    raise AssertionError(texts[-1])


def test_the_status_leads_with_the_failing_canary_before_and_during_the_halt():
    texts = run(follow({"sim.unmoor.dev/stuck": "ImagePullBackOff"}, "halted"))

    for text, state in zip(texts[-2:], ("failing", "halted"), strict=True):
        headline, remedy = text.split("Fix:")
        assert f"is {state}: pod shop/web" in headline
        assert "ImagePullBackOff" in headline
        assert "revert it" in remedy
        assert "0 done" in text
    assert [text for text in texts if "further evictions" in text] == []


def test_a_good_rollout_is_never_called_failing_or_blocked():
    texts = run(follow({}, "complete"))

    assert all("is in progress." in text for text in texts[:-1])


def test_the_cluster_status_advises_the_revert_instead_of_lifting_a_protection():
    setup = Setup(ControllerStatus(ControllerState.RUNNING, ""), UNMOOR)

    async def wait_for_failure():
        async with SimulatedCluster(STANDALONE) as cluster:
            await fleet.start(cluster)
            fleet.edit(cluster, "2", {"sim.unmoor.dev/stuck": "ImagePullBackOff"})
            for _ in range(30):
                await cluster.run_for(20)
                status = build_status(cluster.view.freeze(), cluster.env.clock.now(), setup)
                if any(problem.kind == "rollout" for problem in status.problems):
                    break
            return status

    status = run(wait_for_failure())

    assert status.answer.startswith(f"The rollout of pool {POOL} is failing: pod ")
    assert "soon" not in {hold.ends for hold in status.holds if hold.rule == "rollout"}
    [hold] = (hold for hold in status.holds if hold.rule == "replicas")
    assert "revert it" in hold.remedy
