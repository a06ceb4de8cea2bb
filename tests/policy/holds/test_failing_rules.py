"""A rule that raises an error holds what it was checking, is reported, and stops nothing else."""

import pytest

from tests.support.builders import replace_fields
from tests.support.policy.hold_stages import STAGES, StagedCluster
from tests.support.policy.rollout_controls import command
from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.model.core.meta import with_meta
from unmoor.steps.verdict import Reason


def plant_bug(cluster, name, annotation):
    """Make any code fail that reads this annotation of the object with this name."""

    class Annotations(dict):
        def get(self, key, default=None):
            return self[key] if key in self else default

        def __contains__(self, key):
            if key == annotation:
                raise KeyError("planted")
            return super().__contains__(key)

    def prepare(obj):
        return (
            with_meta(obj, annotations=Annotations(obj.metadata.annotations))
            if obj.name == name
            else obj
        )

    cluster.prepare_object = prepare


@pytest.mark.parametrize(
    ("name", "annotation"),
    [
        ("a", names.DO_NOT_DISRUPT),
        ("default", names.PAUSED),
        ("default", names.MAINTENANCE_WINDOWS),
        ("default", names.PACE),
        ("default", names.RESUME_ROLLOUT),
        ("default", names.ROLLOUT_TOPOLOGY_KEY),
    ],
)
@pytest.mark.parametrize("method", ["drift", "consolidation"])
def test_other_pools_go_on(name, annotation, method):
    cluster = StagedCluster("beside", method)
    cluster.add_pool("batch")
    cluster.add_node("c", node_pool="batch")
    cluster.add(replace_fields(command(-9000), spec__revisions={"default": "old"}))
    plant_bug(cluster, name, annotation)

    chosen, verdicts = cluster.propose()

    failures = [v for v in verdicts if v.reason is Reason.RULE_FAILED and v.subject.name == "a"]
    assert chosen == ["c"]
    assert failures[0].event
    assert failures[0].is_warning
    assert "KeyError('planted')" in failures[0].message


@pytest.mark.parametrize("stage", STAGES)
@pytest.mark.parametrize("mode", ["beside", "standalone"])
def test_the_node_stays_at_every_stage(mode, stage):
    cluster = StagedCluster(mode)
    plant_bug(cluster, "a", names.DO_NOT_DISRUPT)

    outcome, messages = cluster.run(stage)

    assert (outcome, "the rule do-not-disrupt failed" in messages) == ("stop", True)


def test_a_rule_of_the_cluster_holds_every_node():
    cluster = StagedCluster("beside")
    cluster.set("unmoor.alertQuery", "ALERTS")
    plant_bug(cluster, CONFIG_MAP_NAME, names.ALERT_STATUS)

    chosen, verdicts = cluster.propose()

    assert (chosen, [verdict.reason for verdict in verdicts]) == ([], [Reason.RULE_FAILED])


def test_no_deadline_ends_the_hold():
    cluster = StagedCluster("standalone", "drift")
    cluster.patch("NodeClaim", "m-a", spec={"terminationGracePeriod": "1h"})
    cluster.annotate("Pod", "web-1", {"team": "shop"})
    plant_bug(cluster, "web-1", names.SAFE_TO_EVICT)

    outcome, messages = cluster.run("proposal")

    assert (outcome, "the rule pod-annotations failed" in messages) == ("stop", True)
