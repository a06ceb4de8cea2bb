"""Conformance cases for topology spread. Every public function is a case.

By default a constraint is hard, on the zone, with maxSkew 1, and selects app=web.
"""

from tests.conformance.kube_scheduler.case import ConformanceCase
from tests.support.conformance.objects import (
    HOSTNAME,
    ZONE,
    as_terminal,
    as_terminating,
    expression,
    namespace,
    node,
    pod,
    required_node_affinity,
    required_pod_affinity,
    spread,
    spreads,
    term,
)
from unmoor.model.core.meta import JSON

SKEW = "didn't match pod topology spread constraints"
NO_LABEL = "didn't match pod topology spread constraints (missing required label)"
CORDON = "node.kubernetes.io/unschedulable"
WEB = {"app": "web"}


def _zones() -> list[JSON]:
    """Node a in zone 1, b in 2, c in 3."""
    return [node(name, zone=zone) for name, zone in (("a", "1"), ("b", "2"), ("c", "3"))]


def _web(name: str, on: str, **extra: object) -> JSON:
    return pod(name, on=on, labels=WEB, **extra)  # type: ignore[arg-type]


def _new(*constraints: JSON, **spec: object) -> JSON:
    return pod("new", labels=WEB, **spreads(*constraints), **spec)  # type: ignore[arg-type]


def first_pod_fits_any_zone() -> ConformanceCase:
    return ConformanceCase(_zones(), _new(spread()), "a b c")


def skew_is_relative_to_global_minimum() -> ConformanceCase:
    return ConformanceCase([*_zones(), _web("x", "a"), _web("y", "b")], _new(spread()), "c", SKEW)


def larger_max_skew_allows_more_zones() -> ConformanceCase:
    cluster = [*_zones(), _web("x", "a"), _web("y", "b"), _web("z", "b")]
    return ConformanceCase(cluster, _new(spread(maxSkew=2)), "a c", SKEW)


def unselected_pod_does_not_add_to_skew() -> ConformanceCase:
    cluster = [*_zones(), _web("x", "a"), _web("y", "b"), _web("z", "b")]
    return ConformanceCase(
        cluster, pod("new", labels={"app": "job"}, **spreads(spread())), "a c", SKEW
    )


def unlabeled_node_is_rejected() -> ConformanceCase:
    return ConformanceCase([*_zones(), node("d")], _new(spread()), "a b c", NO_LABEL)


def pods_on_a_node_without_the_label_do_not_count() -> ConformanceCase:
    cluster = [*_zones(), node("d"), _web("x", "d"), _web("y", "d")]
    return ConformanceCase(cluster, _new(spread()), "a b c", NO_LABEL)


def hostname_minimum_is_over_existing_nodes() -> ConformanceCase:
    """Karpenter assumes a minimum of zero for hostnames, since it can always add a node."""
    cluster = [node("a"), node("b"), _web("x", "a"), _web("y", "b")]
    return ConformanceCase(cluster, _new(spread(HOSTNAME)), "a b")


def node_without_hostname_label_is_rejected() -> ConformanceCase:
    """Kubelets set the label; a manually created node may lack it."""
    bare = node("b")
    del bare["metadata"]["labels"][HOSTNAME]
    return ConformanceCase([node("a"), bare], _new(spread(HOSTNAME)), "a", NO_LABEL)


def hostname_label_may_differ_from_node_name() -> ConformanceCase:
    cluster = [node("a", labels={HOSTNAME: "x"}), node("b", labels={HOSTNAME: "x"}), node("c")]
    return ConformanceCase([*cluster, _web("w", "a")], _new(spread(HOSTNAME)), "c", SKEW)


def pods_of_other_namespaces_do_not_count() -> ConformanceCase:
    other = [namespace("other"), _web("x", "a", namespace="other")]
    return ConformanceCase([*_zones(), *other], _new(spread()), "a b c")


def terminal_and_terminating_pods_do_not_count() -> ConformanceCase:
    inactive = [as_terminal(_web("x", "a")), as_terminating(_web("y", "b"))]
    return ConformanceCase([*_zones(), *inactive], _new(spread()), "a b c")


def missing_selector_counts_no_pod() -> ConformanceCase:
    """Not even the pod itself, so that any skew is allowed."""
    constraint = spread()
    del constraint["labelSelector"]
    return ConformanceCase([*_zones(), _web("x", "a")], _new(constraint), "a b c")


def empty_selector_counts_no_pod() -> ConformanceCase:
    """Elsewhere in Kubernetes an empty selector matches everything, and from 1.38 here too."""
    cluster = [*_zones(), pod("x", on="a"), _web("y", "b"), _web("z", "b")]
    return ConformanceCase(cluster, _new(spread(selector={})), "a b c")


def selector_with_expressions() -> ConformanceCase:
    cluster = [*_zones(), _web("x", "a"), pod("y", on="b", labels={"app": "job"})]
    selector = {"matchExpressions": [expression("app", "NotIn", "job")]}
    return ConformanceCase(cluster, _new(spread(selector=selector)), "b c", SKEW)


def schedule_anyway_does_not_filter() -> ConformanceCase:
    soft = spread(whenUnsatisfiable="ScheduleAnyway")
    return ConformanceCase([*_zones(), _web("x", "a"), _web("y", "a")], _new(soft), "a b c")


def all_constraints_must_hold() -> ConformanceCase:
    cluster = [node("a", zone="1"), node("b", zone="1"), node("c", zone="2"), node("d", zone="2")]
    cluster += [_web("x", "a"), _web("y", "b"), _web("z", "c")]
    return ConformanceCase(cluster, _new(spread(), spread(HOSTNAME)), "d", SKEW)


def eligible_node_needs_all_topology_keys() -> ConformanceCase:
    """The pods on d, which has no zone, do not count over hosts either."""
    cluster = [node("a", zone="1"), node("b", zone="2"), node("d"), _web("x", "a"), _web("y", "b")]
    return ConformanceCase(cluster, _new(spread(), spread(HOSTNAME)), "a b", NO_LABEL)


# --------------------------------------------------------------------------------------- minDomains


def below_min_domains_minimum_is_zero() -> ConformanceCase:
    cluster = [*_zones()[:2], _web("x", "a")]
    return ConformanceCase(cluster, _new(spread(minDomains=3)), "b", SKEW)


def below_min_domains_full_zones_are_rejected() -> ConformanceCase:
    cluster = [*_zones()[:2], _web("x", "a"), _web("y", "b")]
    return ConformanceCase(cluster, _new(spread(minDomains=3)), "", SKEW)


def met_min_domains_has_no_effect() -> ConformanceCase:
    cluster = [*_zones()[:2], _web("x", "a"), _web("y", "b")]
    return ConformanceCase(cluster, _new(spread(minDomains=2)), "a b")


# ----------------------------------------------------------------------------------- matchLabelKeys


def pods_of_another_revision_do_not_count() -> ConformanceCase:
    cluster = [*_zones(), pod("x", on="a", labels={**WEB, "rev": "1"})]
    pod_spec = pod("new", labels={**WEB, "rev": "2"}, **spreads(spread(matchLabelKeys=["rev"])))
    return ConformanceCase(cluster, pod_spec, "a b c")


def pods_of_the_same_revision_count() -> ConformanceCase:
    cluster = [*_zones(), pod("x", on="a", labels={**WEB, "rev": "2"})]
    pod_spec = pod("new", labels={**WEB, "rev": "2"}, **spreads(spread(matchLabelKeys=["rev"])))
    return ConformanceCase(cluster, pod_spec, "b c", SKEW)


def missing_match_label_key_is_ignored() -> ConformanceCase:
    cluster = [*_zones(), pod("x", on="a", labels={**WEB, "rev": "1"})]
    return ConformanceCase(cluster, _new(spread(matchLabelKeys=["rev"])), "b c", SKEW)


# -------------------------------------------------------------------------------- which nodes count


def excluded_zones_do_not_count_for_min_domains() -> ConformanceCase:
    cluster = [*_zones(), _web("x", "a"), _web("y", "b")]
    pod_spec = _new(
        spread(minDomains=3), **required_node_affinity([expression(ZONE, "In", "1", "2")])
    )
    return ConformanceCase(cluster, pod_spec, "", SKEW)


def node_affinity_excludes_zones() -> ConformanceCase:
    """With the default nodeAffinityPolicy Honor, the empty zone 3 is not the minimum."""
    cluster = [*_zones(), _web("x", "a"), _web("y", "b")]
    pod_spec = _new(spread(), **required_node_affinity([expression(ZONE, "In", "1", "2")]))
    return ConformanceCase(cluster, pod_spec, "a b", "node affinity/selector")


def node_selector_excludes_zones() -> ConformanceCase:
    cluster = [node("a", zone="1", labels={"disk": "x"}), *_zones()[1:], _web("x", "a")]
    return ConformanceCase(
        cluster, _new(spread(), nodeSelector={"disk": "x"}), "a", "node affinity/selector"
    )


def pods_on_excluded_nodes_do_not_count() -> ConformanceCase:
    """The pod selects one of the two nodes in zone 1; pods on the other are not counted."""
    selector = {"disk": "x"}
    cluster = [
        node("a", zone="1"),
        node("b", zone="1", labels=selector),
        node("c", zone="2", labels=selector),
    ]
    cluster += [_web("x", "a"), _web("y", "a")]
    return ConformanceCase(
        cluster, _new(spread(), nodeSelector=selector), "b c", "node affinity/selector"
    )


def affinity_policy_ignore_counts_excluded_zones() -> ConformanceCase:
    cluster = [*_zones(), _web("x", "a"), _web("y", "b")]
    pod_spec = _new(
        spread(nodeAffinityPolicy="Ignore"),
        **required_node_affinity([expression(ZONE, "In", "1", "2")]),
    )
    return ConformanceCase(cluster, pod_spec, "", SKEW)


def tainted_nodes_count() -> ConformanceCase:
    """With the default nodeTaintsPolicy Ignore, zone 3 is the minimum but takes no pod."""
    cluster = [*_zones()[:2], node("c", zone="3", taints="x:NoSchedule")]
    return ConformanceCase([*cluster, _web("x", "a"), _web("y", "b")], _new(spread()), "", SKEW)


def taints_policy_honor_excludes_tainted_nodes() -> ConformanceCase:
    cluster = [*_zones()[:2], node("c", zone="3", taints="x:NoSchedule")]
    pod_spec = _new(spread(nodeTaintsPolicy="Honor"))
    return ConformanceCase(
        [*cluster, _web("x", "a"), _web("y", "b")], pod_spec, "a b", "untolerated taint"
    )


def taints_policy_honor_counts_tolerated_nodes() -> ConformanceCase:
    cluster = [*_zones()[:2], node("c", zone="3", taints="x:NoSchedule")]
    tolerations = [{"key": "x", "operator": "Exists"}]
    pod_spec = _new(spread(nodeTaintsPolicy="Honor"), tolerations=tolerations)
    return ConformanceCase([*cluster, _web("x", "a"), _web("y", "b")], pod_spec, "c", SKEW)


def taints_policy_honor_counts_cordoned_nodes() -> ConformanceCase:
    """The policy looks only at taints, and no controller adds the cordon taint here."""
    cluster = [*_zones()[:2], node("c", zone="3", unschedulable=True)]
    pod_spec = _new(spread(nodeTaintsPolicy="Honor"))
    return ConformanceCase([*cluster, _web("x", "a"), _web("y", "b")], pod_spec, "", SKEW)


def a_full_node_counts() -> ConformanceCase:
    """Eligibility ignores capacity."""
    cluster = [*_zones()[:2], node("c", zone="3", allocatable={"cpu": "100m"})]
    pod_spec = _new(spread(), containers=[{"resources": {"requests": {"cpu": "1"}}}])
    return ConformanceCase([*cluster, _web("x", "a"), _web("y", "b")], pod_spec, "", SKEW)


def custom_topology_key() -> ConformanceCase:
    cluster = [node(name, labels={"rack": rack}) for name, rack in (("a", "1"), ("b", "2"))]
    return ConformanceCase([*cluster, _web("x", "a")], _new(spread("rack")), "b", SKEW)


def unknown_topology_key_fits_no_node() -> ConformanceCase:
    return ConformanceCase(_zones(), _new(spread("rack")), "", NO_LABEL)


def _during_drain(*on_drained: JSON) -> list[JSON]:
    """Zones 1 and 2 have two pods each. Node c, the last one of zone 3, is cordoned."""
    drained = node("c", zone="3", unschedulable=True, taints=f"{CORDON}:NoSchedule")
    pods = (_web(f"{name}{index}", name) for name in "ab" for index in range(2))
    return [*_zones()[:2], drained, *pods, *on_drained]


def drained_node_with_a_remaining_pod_is_the_minimum() -> ConformanceCase:
    return ConformanceCase(_during_drain(_web("x", "c")), _new(spread()), "", SKEW)


def drained_node_is_a_hostname_domain() -> ConformanceCase:
    return ConformanceCase(_during_drain(_web("x", "c")), _new(spread(HOSTNAME)), "", SKEW)


def pods_on_a_drained_node_raise_the_minimum() -> ConformanceCase:
    return ConformanceCase(_during_drain(_web("x", "c"), _web("y", "c")), _new(spread()), "a b")


def replacement_in_the_zone_of_a_drained_node_takes_the_pod() -> ConformanceCase:
    cluster = [*_during_drain(_web("x", "c")), node("d", zone="3")]
    return ConformanceCase(cluster, _new(spread()), "d", SKEW)


def taints_policy_honor_excludes_a_drained_node() -> ConformanceCase:
    pod_spec = _new(spread(nodeTaintsPolicy="Honor"))
    return ConformanceCase(_during_drain(_web("x", "c")), pod_spec, "a b")


def excluded_drained_node_does_not_count_for_min_domains() -> ConformanceCase:
    pod_spec = _new(spread(nodeTaintsPolicy="Honor", minDomains=3))
    return ConformanceCase(_during_drain(_web("x", "c"), _web("y", "c")), pod_spec, "", SKEW)


def pod_on_a_drained_node_keeps_its_affinity_peers_in_the_zone() -> ConformanceCase:
    cluster = [*_during_drain(pod("x", on="c", labels={"app": "db"})), node("d", zone="3")]
    return ConformanceCase(
        cluster, pod("new", labels={"app": "db"}, **required_pod_affinity(term())), "d"
    )
