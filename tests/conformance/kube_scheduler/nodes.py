"""Conformance cases for taints and node affinity. Every public function is a case."""

from tests.conformance.kube_scheduler.case import ConformanceCase
from tests.support.conformance.objects import (
    PREFERRED,
    REQUIRED,
    expression,
    node,
    pod,
    required_node_affinity,
    tolerations,
)

TAINT = "untolerated taint"
CORDON = "node(s) were unschedulable"
AFFINITY = "didn't match Pod's node affinity/selector"
DEDICATED = "team=db:NoSchedule"


# ------------------------------------------------------------------------------------------- taints


def no_schedule_taint_filters() -> ConformanceCase:
    return ConformanceCase([node("a", taints=DEDICATED), node("b")], pod(), "b", TAINT)


def no_execute_taint_filters() -> ConformanceCase:
    return ConformanceCase([node("a", taints="team=db:NoExecute"), node("b")], pod(), "b", TAINT)


def prefer_no_schedule_taint_does_not_filter() -> ConformanceCase:
    return ConformanceCase([node("a", taints="team=db:PreferNoSchedule")], pod(), "a")


def toleration_matches_key_value_and_effect() -> ConformanceCase:
    cluster = [node("a", taints=DEDICATED), node("b", taints="team=web:NoSchedule")]
    toleration = {"key": "team", "operator": "Equal", "value": "db", "effect": "NoSchedule"}
    return ConformanceCase(cluster, pod(**tolerations(toleration)), "a", TAINT)


def toleration_operator_defaults_to_equal() -> ConformanceCase:
    cluster = [node("a", taints=DEDICATED), node("b", taints="team=web:NoSchedule")]
    return ConformanceCase(cluster, pod(**tolerations({"key": "team", "value": "db"})), "a", TAINT)


def toleration_matches_only_its_effect() -> ConformanceCase:
    cluster = [node("a", taints=DEDICATED), node("b", taints="team=db:NoExecute")]
    toleration = {"key": "team", "operator": "Exists", "effect": "NoSchedule"}
    return ConformanceCase(cluster, pod(**tolerations(toleration)), "a", TAINT)


def toleration_without_effect_matches_all_effects() -> ConformanceCase:
    cluster = [node("a", taints=f"{DEDICATED} team=db:NoExecute")]
    return ConformanceCase(cluster, pod(**tolerations({"key": "team", "operator": "Exists"})), "a")


def toleration_without_key_matches_all_taints() -> ConformanceCase:
    cluster = [node("a", taints=f"{DEDICATED} x:NoExecute")]
    return ConformanceCase(cluster, pod(**tolerations({"operator": "Exists"})), "a")


def every_taint_must_be_tolerated() -> ConformanceCase:
    cluster = [node("a", taints=f"{DEDICATED} x:NoSchedule"), node("b", taints=DEDICATED)]
    return ConformanceCase(
        cluster, pod(**tolerations({"key": "team", "operator": "Exists"})), "b", TAINT
    )


def toleration_seconds_are_ignored() -> ConformanceCase:
    toleration = {"key": "x", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0}
    return ConformanceCase([node("a", taints="x:NoExecute")], pod(tolerations=[toleration]), "a")


def cordon_filters() -> ConformanceCase:
    return ConformanceCase([node("a", unschedulable=True), node("b")], pod(), "b", CORDON)


def a_cordon_can_be_tolerated() -> ConformanceCase:
    toleration = {
        "key": "node.kubernetes.io/unschedulable",
        "operator": "Exists",
        "effect": "NoSchedule",
    }
    return ConformanceCase([node("a", unschedulable=True)], pod(**tolerations(toleration)), "a")


def cordon_needs_no_schedule_toleration() -> ConformanceCase:
    toleration = {
        "key": "node.kubernetes.io/unschedulable",
        "operator": "Exists",
        "effect": "NoExecute",
    }
    return ConformanceCase(
        [node("a", unschedulable=True), node("b")], pod(**tolerations(toleration)), "b", CORDON
    )


def ready_condition_is_ignored() -> ConformanceCase:
    """Only its taints do; the controller manager sets those of a node that is not ready."""
    not_ready = node("a")
    not_ready["status"]["conditions"] = [{"type": "Ready", "status": "False"}]
    return ConformanceCase([not_ready], pod(), "a")


def startup_taint_filters() -> ConformanceCase:
    """Karpenter ignores these until a node is initialized; kube-scheduler never does."""
    cluster = [node("a", taints="node.cilium.io/agent-not-ready:NoExecute"), node("b")]
    return ConformanceCase(cluster, pod(), "b", TAINT)


# Node selector and affinity


def node_selector_matches_labels() -> ConformanceCase:
    cluster = [node("a", labels={"disk": "ssd"}), node("b", labels={"disk": "hdd"}), node("c")]
    return ConformanceCase(cluster, pod(nodeSelector={"disk": "ssd"}), "a", AFFINITY)


def in_matches_any_value() -> ConformanceCase:
    cluster = [node(name, labels={"disk": kind}) for name, kind in (("a", "x"), ("b", "y"))]
    cluster += [node("c", labels={"disk": "z"}), node("d")]
    return ConformanceCase(
        cluster,
        pod(**required_node_affinity([expression("disk", "In", "x", "y")])),
        "a b",
        AFFINITY,
    )


def not_in_matches_missing_label() -> ConformanceCase:
    cluster = [node("a", labels={"disk": "x"}), node("b", labels={"disk": "y"}), node("c")]
    return ConformanceCase(
        cluster, pod(**required_node_affinity([expression("disk", "NotIn", "x")])), "b c", AFFINITY
    )


def exists_matches_empty_value() -> ConformanceCase:
    cluster = [node("a", labels={"disk": ""}), node("b")]
    return ConformanceCase(
        cluster, pod(**required_node_affinity([expression("disk", "Exists")])), "a", AFFINITY
    )


def does_not_exist_rejects_empty_value() -> ConformanceCase:
    cluster = [node("a", labels={"disk": ""}), node("b")]
    return ConformanceCase(
        cluster, pod(**required_node_affinity([expression("disk", "DoesNotExist")])), "b", AFFINITY
    )


def gt_and_lt_compare_integers() -> ConformanceCase:
    cluster = [node(n, labels={"size": s}) for n, s in (("a", "9"), ("b", "10"), ("c", "2x"))]
    cluster += [node("d"), node("e", labels={"size": "9.5"}), node("f", labels={"size": ""})]
    return ConformanceCase(
        cluster, pod(**required_node_affinity([expression("size", "Gt", "9")])), "b", AFFINITY
    )


def lt_rejects_missing_label() -> ConformanceCase:
    cluster = [node("a", labels={"size": "0"}), node("b", labels={"size": "1"}), node("c")]
    return ConformanceCase(
        cluster, pod(**required_node_affinity([expression("size", "Lt", "1")])), "a", AFFINITY
    )


def numbers_may_have_leading_zeros() -> ConformanceCase:
    cluster = [node("a", labels={"size": "0010"}), node("b", labels={"size": "9"})]
    return ConformanceCase(
        cluster, pod(**required_node_affinity([expression("size", "Gt", "09")])), "a", AFFINITY
    )


def numbers_may_not_have_underscores_nor_more_than_64_bits() -> ConformanceCase:
    cluster = [node("a", labels={"size": "1_0"}), node("b", labels={"size": "9223372036854775808"})]
    cluster += [node("c", labels={"size": "9223372036854775807"})]
    return ConformanceCase(
        cluster, pod(**required_node_affinity([expression("size", "Gt", "9")])), "c", AFFINITY
    )


def all_expressions_of_a_term_must_hold() -> ConformanceCase:
    cluster = [node("a", labels={"disk": "x"}), node("b", labels={"disk": "x", "size": "1"})]
    pod_spec = required_node_affinity([expression("disk", "In", "x"), expression("size", "Exists")])
    return ConformanceCase(cluster, pod(**pod_spec), "b", AFFINITY)


def one_term_must_hold() -> ConformanceCase:
    cluster = [node("a", labels={"disk": "x"}), node("b", labels={"size": "1"}), node("c")]
    pod_spec = required_node_affinity(
        [expression("disk", "In", "x")], [expression("size", "Exists")]
    )
    return ConformanceCase(cluster, pod(**pod_spec), "a b", AFFINITY)


def empty_term_matches_no_node() -> ConformanceCase:
    cluster = [node("a", labels={"disk": "x"}), node("b")]
    return ConformanceCase(
        cluster, pod(**required_node_affinity([], [expression("disk", "In", "x")])), "a", AFFINITY
    )


def selector_and_affinity_must_both_hold() -> ConformanceCase:
    cluster = [node("a", labels={"disk": "x"}), node("b", labels={"disk": "x", "size": "1"})]
    pod_spec = pod(
        nodeSelector={"size": "1"}, **required_node_affinity([expression("disk", "In", "x")])
    )
    return ConformanceCase(cluster, pod_spec, "b", AFFINITY)


def match_fields_select_node_by_name() -> ConformanceCase:
    """The prefilter restricts evaluation to that node, so the others get a different message."""
    field = {"matchFields": [expression("metadata.name", "In", "b")]}
    pod_spec = {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [field]}}}
    return ConformanceCase(
        [node("a"), node("b")], pod(affinity=pod_spec), "b", "didn't satisfy plugin(s)"
    )


def match_fields_exclude_node_by_name() -> ConformanceCase:
    field = {"matchFields": [expression("metadata.name", "NotIn", "b")]}
    pod_spec = {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [field]}}}
    return ConformanceCase([node("a"), node("b")], pod(affinity=pod_spec), "a", AFFINITY)


def fields_and_labels_of_a_term_must_both_hold() -> ConformanceCase:
    term = {
        "matchFields": [expression("metadata.name", "In", "a")],
        "matchExpressions": [expression("disk", "Exists")],
    }
    pod_spec = {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}}
    cluster = [node("a"), node("b", labels={"disk": "x"})]
    return ConformanceCase(cluster, pod(affinity=pod_spec), "", AFFINITY)


def match_fields_term_is_one_alternative() -> ConformanceCase:
    field = {"matchFields": [expression("metadata.name", "In", "a")]}
    label = {"matchExpressions": [expression("disk", "Exists")]}
    pod_spec = {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [field, label]}}}
    cluster = [node("a"), node("b", labels={"disk": "x"}), node("c")]
    return ConformanceCase(cluster, pod(affinity=pod_spec), "a b", AFFINITY)


def preferred_node_affinity_does_not_filter() -> ConformanceCase:
    term = {"weight": 100, "preference": {"matchExpressions": [expression("disk", "Exists")]}}
    return ConformanceCase([node("a")], pod(affinity={"nodeAffinity": {PREFERRED: [term]}}), "a")
