"""The diagnosis names the provisioner default that excludes a pod, and the fix."""

from typing import Any

from tests.support.builders import provisioner
from tests.support.engine.objects import make_requirement, make_view, with_spec
from tests.support.engine.states import instance_type, pod, required, solve, term
from unmoor.engine.reasons import Constraint
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model import names
from unmoor.model.karpenter.machine import TemplateRef

GPU = "nvidia.com/gpu"


def make_type(name: str, category: str, generation: int = 5, **extra: Any) -> Any:
    labels = {names.INSTANCE_CATEGORY: category, names.INSTANCE_GENERATION: str(generation)}
    return instance_type(name, labels=labels, **extra)


TYPES = (
    make_type("m5.large", "m"),
    make_type("g5.xlarge", "g", extra={GPU: 1}),
    make_type("p4.huge", "p", extra={GPU: 8}),
    make_type("m6g.large", "m", arch="arm64"),
    make_type("m2.huge", "m", generation=2, cpu=32),
)


def diagnose(pending: Any, *requirements: Any) -> str:
    """Return the failure message of a provisioner with these requirements."""
    aws = TemplateRef(kind="AWSNodeTemplate", name="default")
    pool = with_spec(provisioner(), provider_ref=aws, requirements=requirements)
    ((failure,),) = solve(
        build_cluster_state(make_view(pool), TYPES), [pending]
    ).unschedulable.values()
    assert failure.constraint in {Constraint.INSTANCE_TYPE, Constraint.REQUIREMENTS}
    return failure.message


def make_pod(cpu: str = "1", gpus: int = 0, **extra: Any) -> Any:
    return pod("p", cpu=cpu, requests={GPU: str(gpus)} if gpus else {}, **extra)


def test_names_types_excluded_by_default_categories() -> None:
    message = diagnose(make_pod(gpus=1))

    assert message.startswith("no instance type is large enough for cpu 1, nvidia.com/gpu 1 (")
    assert (
        "g5.xlarge, p4.huge would fit, but provisioner default has no instance type requirement"
        in message
    )
    assert f"defaults to {names.INSTANCE_CATEGORY} In [c, m, r]" in message
    assert message.endswith(f"allow g or p with a requirement on {names.INSTANCE_CATEGORY})")


def test_suggests_only_types_that_fit() -> None:
    message = diagnose(make_pod(gpus=2))

    assert "p4.huge would fit" in message
    assert "allow p with" in message


def test_finds_selected_type_among_excluded() -> None:
    message = diagnose(make_pod(nodeSelector={names.INSTANCE_TYPE: "g5.xlarge"}))

    assert message.startswith("of 1 type large enough for cpu 1, none is available (")
    assert (
        "(g5.xlarge would fit, but provisioner default has no instance type requirement" in message
    )


def test_old_generation_suggests_generation_requirement() -> None:
    message = diagnose(make_pod(cpu="30"))

    assert "(m2.huge would fit, but" in message
    assert message.endswith(f": add a requirement on {names.INSTANCE_GENERATION})")


def test_oversized_pod_blames_no_default() -> None:
    assert diagnose(make_pod(cpu="99")) == (
        "no instance type is large enough for cpu 99 (the largest in cpu is m5.large with 3.9)"
    )


def test_selected_type_too_small_reports_its_size() -> None:
    """Larger types must not make it look as if the type were not offered."""
    desired = make_pod(cpu="30", nodeSelector={names.INSTANCE_TYPE: "m5.large"})

    assert diagnose(desired, make_requirement(names.INSTANCE_GENERATION, "Gt", "1")) == (
        "of 1 type large enough for cpu 30, none is available (the largest in cpu is m5.large with "
        "3.9)"
    )


def test_blocking_requirement_replaces_full_requirement_list() -> None:
    message = diagnose(make_pod(nodeSelector={names.ZONE: "us-east-1x"}))

    assert message.startswith("no offering matches topology.kubernetes.io/zone In [us-east-1x]; ")
    assert names.OS not in message


def test_explicit_type_requirement_is_not_a_default() -> None:
    message = diagnose(make_pod(gpus=1), make_requirement(names.INSTANCE_CATEGORY, "In", "m"))

    assert message == (
        "no instance type is large enough for cpu 1, nvidia.com/gpu 1 (no type has any "
        "nvidia.com/gpu)"
    )


def test_defaulted_label_is_marked_as_default() -> None:
    arm = make_pod(nodeSelector={names.ARCH: "arm64"})

    assert diagnose(arm) == (
        "requires kubernetes.io/arch In [arm64], but kubernetes.io/arch In [amd64] "
        "(a provisioner default: add a requirement to override it)"
    )
    assert "a provisioner default" not in diagnose(arm, make_requirement(names.ARCH, "In", "amd64"))


def test_category_is_not_suggested_when_other_constraint_fails() -> None:
    pod_affinity = {"podAffinity": required(term("rack"))}

    message = diagnose(make_pod(gpus=1, affinity=pod_affinity))

    assert "g5.xlarge, p4.huge would fit, but" in message
    assert message.endswith(
        ": even with these: pod affinity rack (a new node has no known value for this label))"
    )
