"""The Machines that provisioning creates."""

from typing import Any

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import node_claim
from tests.support.engine.states import TYPES, as_object, instance_type
from tests.support.lifecycle.node_class import SELECTION
from tests.support.lifecycle.pending_pods import (
    node_pool,
    only_node_claim,
    pending_env,
    pending_pod,
    provisioned_env,
    provisioner,
    requirements_by_key,
    unschedulable_pods,
)
from tests.support.lifecycle.reconcilers import PROVISIONING
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.lifecycle.provisioning import node_claim_template
from unmoor.model import names
from unmoor.model.core.workload import DaemonSet
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.ec2 import Subnet
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import MACHINES
from unmoor.model.state.snapshot import DecodeFailure, View
from unmoor.steps.effects import Create


def provisioned_node_claim(pod: Any = None, **spec: Any) -> NodeClaim:
    """The Machine that a provisioner with this spec creates for a pod."""
    return only_node_claim(provisioned_env(pod or pending_pod(), node_pool(**spec)))


def node_affinity_spec(*expressions: tuple[str, ...]) -> dict[str, Any]:
    listed = [{"key": key, "operator": op, "values": values} for key, op, *values in expressions]
    terms = {"nodeSelectorTerms": [{"matchExpressions": listed}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    return {"affinity": affinity}


def test_annotations_of_the_node_pool() -> None:
    """A claim gets its pool's annotations, the cluster's name and the pool's hash. Covers T235."""
    actual = provisioned_node_claim(annotations={"team": "shop"}).metadata.annotations

    assert actual["team"] == "shop"
    assert actual[names.MANAGED_BY] == builders.CLUSTER
    assert actual[names.NODE_POOL_HASH] == node_pool_hash(node_pool(annotations={"team": "shop"}))


def test_labels_of_the_node_pool() -> None:
    """A claim gets its pool's labels and the label that names the pool. Covers T236."""
    labels = provisioned_node_claim(labels={"team": "shop"}).metadata.labels

    assert labels == {"team": "shop", names.NODE_POOL: "default"}


def test_labels_in_excepted_domains() -> None:
    """Labels in the allowed subdomains of Kubernetes are copied to the claim. Covers T237."""
    labels = {"node-restriction.kubernetes.io/team": "shop", "kops.k8s.io/instancegroup": "one"}

    assert labels.items() <= provisioned_node_claim(labels=labels).metadata.labels.items()


def test_taints_and_startup_taints() -> None:
    """Both kinds of taint are copied, and an intolerant pod gets no claim. Covers T238."""
    taint = {"key": "example.org/gpu", "effect": "NoSchedule"}
    startup = {"key": "example.org/agent", "effect": "NoExecute"}
    tolerant = pending_pod(spec={"tolerations": [{"operator": "Exists"}]})
    actual = provisioned_node_claim(tolerant, taints=[taint], startupTaints=[startup]).spec

    assert [node_taint.key for node_taint in actual.taints] == ["example.org/gpu"]
    assert [node_taint.key for node_taint in actual.startup_taints] == ["example.org/agent"]
    env = provisioned_env(pending_pod(), node_pool(taints=[taint]))
    assert env.names("NodeClaim") == []


def test_instance_type_and_node_pool_requirements() -> None:
    """A claim requires its pool and the types that fit, but no hostname. Covers T239."""
    requirements = requirements_by_key(provisioned_node_claim())

    assert requirements[names.NODE_POOL].values == ("default",)
    assert set(requirements[names.INSTANCE_TYPE].values) == {
        "arm-instance-type",
        "default-instance-type",
        "gpu-vendor-a",
        "gpu-vendor-b",
        "single-pod-instance-type",
        "small-instance-type",
    }
    assert names.HOSTNAME not in requirements


def test_the_cheapest_type_is_the_first() -> None:
    [effect] = provisioned_env(pending_pod()).effects_by_type(Create)
    [of_type] = [
        requirement
        for requirement in effect.body["spec"]["requirements"]
        if requirement["key"] == names.INSTANCE_TYPE
    ]

    assert of_type["values"][0] == "small-instance-type"
    assert effect.cause.startswith("for 1 pod (shop/web-1): small-instance-type, ")
    assert effect.cause.endswith(", in any zone, from 0.4147 USD/h")


@pytest.mark.parametrize(
    ("price", "expected"),
    [(0.25, "from 0.25 USD/h (my prices)"), (None, "price unknown (my prices)")],
)
def test_create_cause_names_the_price_book(price: float | None, expected: str) -> None:
    priced = msgspec.structs.replace(instance_type("one", price=price), price_book="my prices")
    [effect] = provisioned_env(pending_pod(), types=(priced,)).effects_by_type(Create)

    assert effect.cause.endswith(f", in any zone, {expected}")


def test_custom_requirements() -> None:
    """A requirement on a custom label is copied, and its first value becomes the label.

    Covers T240.
    """
    requirements = [{"key": "example.org/rack", "operator": "In", "values": ["b", "a"]}]
    actual = provisioned_node_claim(requirements=requirements)

    assert requirements_by_key(actual)["example.org/rack"].values == ("a", "b")
    assert actual.metadata.labels["example.org/rack"] == "a"


@pytest.mark.parametrize(
    ("key", "value", "types"),
    [
        (names.ARCH, "arm64", {"arm-instance-type"}),  # T241
        (names.OS, "windows", {"windows-instance-type"}),  # T242
        (names.INSTANCE_TYPE, "small-instance-type", {"small-instance-type"}),
    ],
)
def test_requirements_narrow_the_types(key: str, value: str, types: set[str]) -> None:
    windows = instance_type("windows-instance-type", os="windows")
    env = provisioned_env(
        pending_pod(spec=node_affinity_spec((key, "In", value))), types=(*TYPES, windows)
    )

    actual = {
        name
        for effect in env.effects_by_type(Create)
        for requirement in effect.body["spec"]["requirements"]
        if requirement["key"] == names.INSTANCE_TYPE
        for name in requirement["values"]
    }
    assert actual == types


def test_requests_narrow_the_types() -> None:
    """Covers T243."""
    assert requirements_by_key(provisioned_node_claim(pending_pod(cpu="14")))[
        names.INSTANCE_TYPE
    ].values == ("arm-instance-type",)


@BOTH_KINDS
def test_node_claim_is_owned_by_its_node_pool(
    pool_kind,
) -> None:
    """Covers T244."""
    [owner] = provisioned_node_claim().metadata.owner_references

    assert (owner.kind, owner.name, owner.uid) == (
        pool_kind.terms.kind,
        "default",
        "uid-provisioner-default",
    )
    version = "v1" if pool_kind is Origin.NODE_POOL else "v1alpha5"
    assert owner.api_version == f"karpenter.sh/{version}"
    assert owner.block_owner_deletion


def test_node_claim_is_created_with_finalizer() -> None:
    assert provisioned_node_claim().metadata.finalizers == (names.TERMINATION_FINALIZER,)


def test_the_node_class() -> None:
    """A claim references the same node class as its pool. Covers T245."""
    ref = provisioned_node_claim(
        providerRef={"name": "gpu", "kind": "T", "apiVersion": "x/v1"}
    ).spec
    actual = ref.node_class_ref

    assert actual is not None
    assert (actual.name, actual.kind, actual.api_version) == ("gpu", "T", "x/v1")


def test_an_inline_provider_gets_a_node_claim_with_valid_annotations() -> None:
    """Covers T246."""
    inline = {"subnetSelector": {"b": "2", "a": "1"}, "securityGroupSelector": {"a": "1"}}
    any_type = [
        {"key": key, "operator": "DoesNotExist"}
        for key in (names.INSTANCE_CATEGORY, names.INSTANCE_GENERATION)
    ]
    env = pending_env(
        pending_pod(), provisioner(provider=inline, providerRef=None, requirements=any_type)
    )
    env.selection = msgspec.structs.replace(SELECTION, subnets=(Subnet(zone="test-zone-1"),))
    env.run(PROVISIONING, for_s=2)
    actual = only_node_claim(env)

    # Karpenter's key karpenter.sh/compatibility/provider is invalid: the API server rejects it.
    assert [key for key in actual.metadata.annotations if key.count("/") > 1] == []
    assert actual.spec.node_class_ref is None


def test_requests_cover_the_pods() -> None:
    """Covers T247."""
    containers = [
        {"name": "a", "resources": {"requests": {"cpu": "250m", "memory": "1Gi"}}},
        {"name": "b", "resources": {"limits": {"cpu": "500m"}}},
    ]
    actual = provisioned_node_claim(
        pending_pod(spec={"containers": containers})
    ).spec.resources.requests

    assert actual == {"cpu": "750m", "memory": "1Gi", "pods": "1"}


def test_requests_include_daemon_pods() -> None:
    """Covers T248."""
    agent = {
        "metadata": {"name": "agent", "namespace": "kube-system", "uid": "uid-agent"},
        "spec": {
            "template": {
                "spec": {
                    "containers": [{"name": "main", "resources": {"requests": {"cpu": "300m"}}}]
                }
            }
        },
    }
    env = provisioned_env(pending_pod(cpu="1"), as_object(DaemonSet, agent))

    assert only_node_claim(env).spec.resources.requests == {"cpu": "1300m", "pods": "2"}


def test_the_kubelet_configuration() -> None:
    actual = provisioned_node_claim(
        kubeletConfiguration={"maxPods": 40, "kubeReserved": {"cpu": "200m"}}
    )

    assert actual.spec.kubelet is not None
    assert actual.spec.kubelet.max_pods == 40
    assert actual.spec.kubelet.kube_reserved == {"cpu": "200m"}


@pytest.mark.parametrize(
    ("expression", "value"),
    [
        (("In", "c", "b"), "b"),
        (("Exists",), "0"),
        (("Gt", "7"), "8"),
        (("Lt", "3"), "0"),
        (("NotIn", "0"), None),
        (("DoesNotExist",), None),
    ],
)
def test_custom_label_gets_a_value(expression: tuple[str, ...], value: str | None) -> None:
    operator, *values = expression
    rack = [{"key": "example.org/rack", "operator": operator, "values": values}]

    assert (
        provisioned_node_claim(requirements=rack).metadata.labels.get("example.org/rack") == value
    )


def test_a_value_that_is_excluded_is_not_chosen() -> None:
    rack = [
        {"key": "example.org/rack", "operator": "Exists"},
        {"key": "example.org/rack", "operator": "NotIn", "values": ["0", "1"]},
    ]

    assert provisioned_node_claim(requirements=rack).metadata.labels["example.org/rack"] == "2"


def test_names_are_unique() -> None:
    pod = pending_pod()
    name = node_claim_template.generate_name(View(), "default", pod.uid, ())
    with_node_claim = View.from_objects(node_claim(name))
    with_undecodable = View()
    with_undecodable._undecodable[MACHINES.kind][("", name)] = DecodeFailure("spec: not an object")

    assert node_claim_template.generate_name(with_node_claim, "default", pod.uid, ()) == f"{name}-2"
    assert (
        node_claim_template.generate_name(with_undecodable, "default", pod.uid, ()) == f"{name}-2"
    )
    assert (
        node_claim_template.generate_name(with_node_claim, "default", pod.uid, {f"{name}-2"})
        == f"{name}-3"
    )


def test_long_node_pool_name_is_truncated_to_a_valid_prefix() -> None:
    name = node_claim_template.generate_name(View(), "a" * 199 + ".b", pending_pod().uid, ())

    assert name.startswith("a" * 199 + "-")


def test_instance_type_label_gets_no_generated_value() -> None:
    """Another value would match no type, and each pass would create another Machine."""
    env = provisioned_env(
        pending_pod(), node_pool(requirements=[{"key": "size", "operator": "Exists"}])
    )
    env.run(PROVISIONING, for_s=60)

    assert "size" not in only_node_claim(env).metadata.labels


@pytest.mark.parametrize(
    ("operator", "values", "expected"), [("Exists", [], "0"), ("Gt", ["4"], "5")]
)
def test_generated_label_value_is_used_in_the_plan(
    operator: str, values: list[str], expected: str
) -> None:
    """Otherwise a pod with anti-affinity on that label would get new Machines forever."""
    pool = node_pool(requirements=[{"key": "rack", "operator": operator, "values": values}])
    anti_affinity = {"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": "web"}}}
    terms = {"requiredDuringSchedulingIgnoredDuringExecution": [anti_affinity]}
    pods = [pending_pod(name, spec={"affinity": {"podAntiAffinity": terms}}) for name in ("a", "b")]
    env = provisioned_env(*pods, pool)
    env.run(PROVISIONING, for_s=60)

    assert only_node_claim(env).metadata.labels["rack"] == expected
    assert unschedulable_pods(env) == ["b"]
