"""What Karpenter v1 and cluster-autoscaler are told, the methods obey."""

import json
from pathlib import Path

import pytest

from tests import recorded
from tests.app.survey.dumps import SHAPE, claimed, going, node, obj, pod, pool, proposed, surveyed
from unmoor.app.cli.command import Failure
from unmoor.app.survey import Controller, Options, Survey, from_files
from unmoor.lifecycle import disruption_conditions
from unmoor.model import kinds, names, node_template
from unmoor.model.base import JSON
from unmoor.model.moment import Moment
from unmoor.model.settings import NAMESPACE
from unmoor.policy import methods
from unmoor.policy.look import Look
from unmoor.policy.simulation import Simulator
from unmoor.runtime.controller import Options as RunOptions
from unmoor.sim import virtual
from unmoor.sim.world import Delays, Process

ALL = {"nodes": "100%"}
REPLACED = "consolidation/replace a"
NODE_CLASS = obj(
    "EC2NodeClass",
    "class",
    spec={
        "amiSelectorTerms": [{"alias": "al2023@latest"}],
        "subnetSelectorTerms": [{"tags": {"a": "b"}}, {"id": "subnet-2"}],
        "securityGroupSelectorTerms": [{"tags": {"team": "x"}}],
        "kubelet": {"maxPods": 20},
    },
    status={"subnets": [{"id": "subnet-1"}, {"id": "subnet-2"}]},
)


def offered(survey: Survey) -> tuple[str, ...]:
    command = proposed(survey).command
    assert command is not None
    return command.replacements[0].instance_types


@pytest.mark.parametrize(
    ("disruption", "after_s", "expected"),
    [
        ({}, 0, "consolidation/delete a"),
        ({"budgets": [ALL]}, 0, "consolidation/delete a b"),
        ({"budgets": [{"nodes": "0", "reasons": ["Empty"]}]}, 0, ""),
        ({"budgets": [{"nodes": "0", "reasons": ["Drifted"]}]}, 0, "consolidation/delete a b"),
        ({"budgets": [{"nodes": "0", "schedule": "0 9 * * mon-fri", "duration": "2h"}]}, 0, ""),
        (
            {"budgets": [{"nodes": "0", "schedule": "0 9 * * *", "duration": "2h"}]},
            3601,
            "consolidation/delete a b",
        ),
        ({"budgets": [{"nodes": "some"}]}, 0, ""),
        ({"consolidateAfter": "10m"}, 599, ""),
        ({"consolidateAfter": "10m"}, 600, "consolidation/delete a"),
        ({"consolidateAfter": "Never"}, 600, ""),
        ({"consolidateAfter": "soon"}, 600, ""),
        ({"consolidationPolicy": "Sometimes"}, 0, ""),
        ({"consolidationPolicy": "WhenEmpty", "consolidateAfter": "1m"}, 59, ""),
        ({"consolidationPolicy": "WhenEmpty", "consolidateAfter": "1m"}, 60, "emptiness/delete a"),
    ],
)
def test_disruption_settings(disruption: JSON, after_s: int, expected: str) -> None:
    assert going(surveyed(pool(**disruption), *claimed("a"), *claimed("b")), after_s) == expected


@pytest.mark.parametrize(
    ("of_pool", "of_claim", "expires"),
    [("2h", "2h", True), ("3h", "3h", False), ("Never", "1h", True), ("1h", "Never", False)],
)
def test_a_claims_own_lifetime_counts(of_pool: str, of_claim: str, *, expires: bool) -> None:
    owner = pool({"expireAfter": of_pool}, consolidateAfter="Never")
    assert (
        going(surveyed(owner, *claimed("a", expireAfter=of_claim)))
        == "expiration/delete a" * expires
    )


def test_v1beta1_beside_a_provisioner_of_the_same_name() -> None:
    beta = pool(expireAfter="1h") | {"apiVersion": "karpenter.sh/v1beta1"}
    old = obj("Provisioner", "main", spec={"providerRef": {"name": "x"}})
    its = node("b", SHAPE | {names.PROVISIONER_NAME: "main", names.INITIALIZED: "true"})
    survey = surveyed(beta, old, its, *claimed("a"))
    assert going(survey) == "expiration/delete a"
    assert [one.provisioner_name for one in survey.store.sorted(kinds.MACHINES)] == [
        "main",
        "main.nodepool",
    ]


def test_karpenters_drift_is_kept() -> None:
    survey = surveyed(pool(), *claimed("a", "Drifted"))
    (machine,), (owner,) = (
        survey.store.sorted(kinds.MACHINES),
        survey.store.sorted(kinds.PROVISIONERS),
    )
    assert going(survey) == "drift/delete a"
    assert disruption_conditions.drift(survey.store, machine, owner, survey.moment).condition


@pytest.mark.parametrize(
    ("value", "expected"), [("true", ""), ("3h", ""), ("2h", REPLACED), ("false", REPLACED)]
)
@pytest.mark.parametrize("mirror", [{}, {names.MIRROR_POD: "x"}])
def test_do_not_disrupt_on_a_pod(value: str, expected: str, mirror: JSON) -> None:
    marked = pod("marked", "a", {names.DO_NOT_DISRUPT: value} | mirror)
    assert going(surveyed(pool(), *claimed("a"), pod("p", "a"), marked)) == expected


def test_a_protection_lapses_although_nothing_changes() -> None:
    survey = surveyed(pool(), *claimed("a"), pod("p", "a", {names.DO_NOT_DISRUPT: "3h"}))
    view, now, simulator = survey.store.freeze(), survey.moment, Simulator()
    assert (
        "until 2026-03-02T11:00:00Z"
        in methods.propose(Look(view, now, simulator)).verdicts[-1].message
    )
    assert methods.propose(Look(view, Moment(now.plus(3600), now.after(3600)), simulator)).command


def test_a_node_that_karpenter_disrupts_uses_the_budget() -> None:
    tainted, claim = claimed("a")
    tainted["spec"]["taints"] = [{"key": "karpenter.sh/disrupted", "effect": "NoSchedule"}]
    assert going(surveyed(pool(), tainted, claim, *claimed("b"))) == ""


def test_termination_grace_period_is_the_drain_deadline() -> None:
    survey = surveyed(pool(), *claimed("a", terminationGracePeriod="5m"))
    assert survey.store.sorted(kinds.NODES)[0].metadata.annotations[names.DRAIN_DEADLINE] == "5m"


def test_v1_requirements_narrow_the_replacement() -> None:
    maker = "karpenter.k8s.aws/instance-cpu-manufacturer"
    wanted = [
        {"key": names.INSTANCE_CPU, "operator": "Gte", "values": ["4"]},
        {"key": names.INSTANCE_CPU, "operator": "Lte", "values": ["4"], "minValues": 1},
        {"key": maker, "operator": "In", "values": ["intel"]},
    ]
    a, claim = claimed("a")
    a["metadata"]["labels"][maker] = "intel"
    survey = surveyed(pool({"requirements": wanted}), a, claim, pod("p", "a"))
    labels = [kind.labels for kind in survey.types if kind.name in offered(survey)]
    assert {(found[names.INSTANCE_CPU], found[maker]) for found in labels} == {("4", "intel")}
    assert "m5.xlarge" in offered(survey)
    assert "catalogue prices are those of us-east-1, not of eu-west-1" in survey.notes


def test_a_node_class_becomes_a_valid_template() -> None:
    (template,) = surveyed(pool(), NODE_CLASS).store.sorted(kinds.NODE_TEMPLATES)
    assert node_template.validate(template) == ()
    assert template.ami_family == "AL2023"
    assert template.spec.subnet_selector == {"aws-ids": "subnet-1,subnet-2"}


def test_the_controller_carries_out_the_same_in_the_embedded_cluster() -> None:
    pinned = pod("p", "a", nodeSelector={names.NODE_POOL: "main"})
    survey = surveyed(pool(), NODE_CLASS, *claimed("a"), pinned)

    async def play() -> list[JSON]:
        async with await recorded.world_of(survey, {}, Delays()) as world:
            process = Process(world, RunOptions(namespace=NAMESPACE, lease=None))
            await process.start()
            seen: dict[str, JSON] = {}
            for _ in range(20):
                await world.clock.sleep(survey.store.settings.cadence.deprovisioning_poll_s)
                seen |= {
                    one.name: one.metadata.labels
                    for one in (await world.api.list(kinds.NODES)).items
                }
            await process.stop()
            assert not world.server.has(kinds.NODES.ref("a"))
            return [labels for name, labels in seen.items() if name != "a"]

    (labels,) = virtual.run(play())
    assert labels[names.NODE_POOL] == "main"
    assert labels[names.INSTANCE_TYPE] in offered(survey)


def test_the_recorded_cluster() -> None:
    survey = from_files([recorded.DUMP], Options(prices=str(recorded.TYPES)))
    simulation = Look(survey.store.freeze(), survey.moment).simulation
    assert simulation is not None
    prices = [
        simulation.price_at(one.metadata.labels) or 0 for one in survey.store.sorted(kinds.NODES)
    ]
    assert round(sum(prices), 2) == 47.56
    assert (survey.controller, survey.is_safe, survey.left_out) == (Controller.KARPENTER, True, ())
    assert going(survey) == ""
    assert going(recorded.consolidating()).startswith("consolidation/delete")


@pytest.mark.parametrize(
    ("labels", "groups"),
    [
        ({"eks.amazonaws.com/nodegroup": "Web_1"}, ["web-1"]),
        ({"cloud.google.com/gke-nodepool": "web"}, ["web"]),
        ({"kubernetes.azure.com/agentpool": "web"}, ["web"]),
        ({"kops.k8s.io/instancegroup": "web", "node-role.kubernetes.io/node": ""}, ["web"]),
        ({"beta.kubernetes.io/instance-type": "m5.large"}, ["m5-large"]),
        ({}, ["ungrouped"]),
        ({"node-role.kubernetes.io/control-plane": ""}, []),
        ({"eks.amazonaws.com/compute-type": "fargate"}, []),
    ],
)
def test_node_groups(labels: JSON, groups: list[str]) -> None:
    nodes = [node(name, labels, providerID="") for name in "ab"]
    survey = surveyed(*nodes, pod("p", "a"), pod("q", "b"))
    assert [one.name for one in survey.store.sorted(kinds.PROVISIONERS)] == groups
    assert going(survey) == "consolidation/delete a" * len(groups)
    assert (survey.controller, survey.prices) == (Controller.NONE, "unknown")


def test_cluster_autoscalers_annotations() -> None:
    nodes = [node("a", SHAPE, {names.SCALE_DOWN_DISABLED: "true"}), node("b"), node("c")]
    survey = surveyed(*nodes, pod("p", "b", {names.SAFE_TO_EVICT: "false"}), pod("q", "c"))
    assert (survey.controller, going(survey)) == (
        Controller.CLUSTER_AUTOSCALER,
        "consolidation/delete c",
    )


def test_a_price_book_prices_a_type_that_only_nodes_describe(tmp_path: Path) -> None:
    book = tmp_path / "prices.json"
    book.write_text(json.dumps({"e2-standard-8": {"*": {"spot": 0.1, "on-demand": 0.3}}}))
    labels = SHAPE | {names.INSTANCE_TYPE: "e2-standard-8", "cloud.google.com/gke-spot": "true"}
    command = proposed(surveyed(node("a", labels, providerID="gce://a"), prices=str(book))).command
    assert command is not None
    assert command.saving_usd_per_h == 0.1


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"resources": {"cpu": "many"}}, "x: .*many"),
        (
            {"offerings": [{"zone": "a", "capacityType": "spot", "price": 0}]},
            r"offerings\[0\].price",
        ),
        ({}, "x is listed twice"),
    ],
)
def test_a_bad_list_of_types(tmp_path: Path, change: JSON, message: str) -> None:
    file = tmp_path / "types.json"
    file.write_text(json.dumps([{"name": "x", "resources": {}, "offerings": [], **change}] * 2))
    with pytest.raises(Failure, match=message):
        surveyed(prices=str(file))
