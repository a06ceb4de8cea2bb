"""Conformance cases for pod affinity and anti-affinity. Every public function is a case.

By default a term is on the zone and selects pods with app=db.
"""

from tests.conformance.kube_scheduler.case import ConformanceCase
from tests.support.conformance.objects import (
    HOSTNAME,
    PREFERRED,
    as_terminal,
    as_terminating,
    expression,
    namespace,
    node,
    pod,
    required_anti_affinity,
    required_pod_affinity,
    selecting,
    term,
)
from unmoor.model.core.meta import JSON

AFFINITY = "didn't match pod affinity rules"
ANTI = "didn't match pod anti-affinity rules"
SYMMETRIC = "didn't satisfy existing pods anti-affinity rules"
DB = {"app": "db"}


def _zones() -> list[JSON]:
    """Nodes a and b in zone 1, c in zone 2, d in none."""
    zones = (("a", "1"), ("b", "1"), ("c", "2"), ("d", ""))
    return [node(name, zone=zone) for name, zone in zones]


def _db(on: str, **extra: object) -> JSON:
    return pod("old", on=on, labels=DB, **extra)  # type: ignore[arg-type]


# ----------------------------------------------------------------------------------------- affinity


def affinity_on_zone() -> ConformanceCase:
    return ConformanceCase(
        [*_zones(), _db("a")], pod(**required_pod_affinity(term())), "a b", AFFINITY
    )


def affinity_on_hostname() -> ConformanceCase:
    return ConformanceCase(
        [*_zones(), _db("a")], pod(**required_pod_affinity(term(HOSTNAME))), "a", AFFINITY
    )


def affinity_without_match_fits_no_node() -> ConformanceCase:
    return ConformanceCase(_zones(), pod(**required_pod_affinity(term())), "", AFFINITY)


def match_on_unlabeled_node_fits_no_node() -> ConformanceCase:
    return ConformanceCase(
        [*_zones(), _db("d")], pod(**required_pod_affinity(term())), "", AFFINITY
    )


def first_self_affine_pod_fits_any_labeled_node() -> ConformanceCase:
    return ConformanceCase(
        _zones(), pod(labels=DB, **required_pod_affinity(term())), "a b c", AFFINITY
    )


def second_self_affine_pod_follows_first() -> ConformanceCase:
    cluster = [*_zones(), _db("c", **required_pod_affinity(term()))]
    return ConformanceCase(cluster, pod(labels=DB, **required_pod_affinity(term())), "c", AFFINITY)


def match_on_unlabeled_node_does_not_prevent_bootstrap() -> ConformanceCase:
    """The match is on d, which has no zone, so this pod counts as the first."""
    return ConformanceCase(
        [*_zones(), _db("d")], pod(labels=DB, **required_pod_affinity(term())), "a b c", AFFINITY
    )


def first_pod_must_match_all_its_terms() -> ConformanceCase:
    terms = required_pod_affinity(term(), term(selector=selecting(app="web")))
    return ConformanceCase(_zones(), pod(labels=DB, **terms), "", AFFINITY)


def pod_matching_only_some_terms_does_not_count() -> ConformanceCase:
    """A single pod must match every term; two pods that match one each do not count."""
    cluster = [*_zones(), _db("a"), pod("web", on="b", labels={"app": "web"})]
    return ConformanceCase(
        cluster,
        pod(**required_pod_affinity(term(), term(selector=selecting(app="web")))),
        "",
        AFFINITY,
    )


def one_pod_may_match_all_terms() -> ConformanceCase:
    cluster = [*_zones(), pod("both", on="a", labels={**DB, "tier": "1"})]
    pod_spec = required_pod_affinity(term(), term(HOSTNAME, selecting(tier="1")))
    return ConformanceCase(cluster, pod(**pod_spec), "a", AFFINITY)


def missing_selector_matches_no_pod() -> ConformanceCase:
    bare = term()
    del bare["labelSelector"]
    return ConformanceCase([*_zones(), _db("a")], pod(**required_pod_affinity(bare)), "", AFFINITY)


def empty_selector_matches_every_pod() -> ConformanceCase:
    return ConformanceCase(
        [*_zones(), pod("old", on="c")],
        pod(**required_pod_affinity(term(selector={}))),
        "c",
        AFFINITY,
    )


def selector_with_expressions() -> ConformanceCase:
    selector = {"matchExpressions": [expression("app", "In", "db", "cache")]}
    return ConformanceCase(
        [*_zones(), _db("c")], pod(**required_pod_affinity(term(selector=selector))), "c", AFFINITY
    )


def terminating_pod_satisfies_affinity() -> ConformanceCase:
    """Unlike in topology spread, where it no longer counts."""
    return ConformanceCase(
        [*_zones(), as_terminating(_db("c"))], pod(**required_pod_affinity(term())), "c", AFFINITY
    )


def terminal_pod_does_not_satisfy_affinity() -> ConformanceCase:
    return ConformanceCase(
        [*_zones(), as_terminal(_db("c"))], pod(**required_pod_affinity(term())), "", AFFINITY
    )


def preferred_affinity_does_not_filter() -> ConformanceCase:
    preferred = [{"weight": 100, "podAffinityTerm": term()}]
    return ConformanceCase(
        _zones(), pod(affinity={"podAffinity": {PREFERRED: preferred}}), "a b c d"
    )


# --------------------------------------------------------------------------------------- namespaces


def _db_in_other_namespace() -> list[JSON]:
    namespaces = [namespace("other", team="x"), namespace("third", team="y")]
    return [*_zones(), *namespaces, _db("c", namespace="other")]


def default_is_own_namespace() -> ConformanceCase:
    return ConformanceCase(
        _db_in_other_namespace(), pod(**required_pod_affinity(term())), "", AFFINITY
    )


def namespaces_may_be_named() -> ConformanceCase:
    return ConformanceCase(
        _db_in_other_namespace(),
        pod(**required_pod_affinity(term(namespaces=["other"]))),
        "c",
        AFFINITY,
    )


def named_namespaces_replace_own() -> ConformanceCase:
    cluster = [*_db_in_other_namespace(), pod("mine", on="a", labels=DB)]
    return ConformanceCase(
        cluster, pod(**required_pod_affinity(term(namespaces=["other"]))), "c", AFFINITY
    )


def namespaces_may_be_selected() -> ConformanceCase:
    pod_spec = term(namespaceSelector=selecting(team="x"))
    return ConformanceCase(
        _db_in_other_namespace(), pod(**required_pod_affinity(pod_spec)), "c", AFFINITY
    )


def unselected_namespaces_do_not_match() -> ConformanceCase:
    pod_spec = term(namespaceSelector=selecting(team="y"))
    return ConformanceCase(
        _db_in_other_namespace(), pod(**required_pod_affinity(pod_spec)), "", AFFINITY
    )


def empty_namespace_selector_matches_all() -> ConformanceCase:
    return ConformanceCase(
        _db_in_other_namespace(),
        pod(**required_pod_affinity(term(namespaceSelector={}))),
        "c",
        AFFINITY,
    )


def named_and_selected_namespaces_are_merged() -> ConformanceCase:
    pod_spec = term(namespaces=["other"], namespaceSelector=selecting(team="y"))
    return ConformanceCase(
        _db_in_other_namespace(), pod(**required_pod_affinity(pod_spec)), "c", AFFINITY
    )


def a_namespace_has_its_name_as_a_label() -> ConformanceCase:
    pod_spec = term(namespaceSelector={"matchLabels": {"kubernetes.io/metadata.name": "other"}})
    return ConformanceCase(
        _db_in_other_namespace(), pod(**required_pod_affinity(pod_spec)), "c", AFFINITY
    )


# ------------------------------------------------------------------------------------ anti-affinity


def anti_affinity_on_zone() -> ConformanceCase:
    return ConformanceCase(
        [*_zones(), _db("a")], pod(**required_anti_affinity(term())), "c d", ANTI
    )


def unlabeled_node_satisfies_anti_affinity() -> ConformanceCase:
    return ConformanceCase([*_zones(), _db("d")], pod(**required_anti_affinity(term())), "a b c d")


def anti_affinity_terms_apply_separately() -> ConformanceCase:
    """Unlike affinity terms, which must match together."""
    cluster = [*_zones(), _db("a"), pod("web", on="c", labels={"app": "web"})]
    return ConformanceCase(
        cluster,
        pod(**required_anti_affinity(term(), term(selector=selecting(app="web")))),
        "d",
        ANTI,
    )


def anti_affinity_ignores_pod_itself() -> ConformanceCase:
    return ConformanceCase(_zones(), pod(labels=DB, **required_anti_affinity(term())), "a b c d")


def anti_affinity_is_symmetric() -> ConformanceCase:
    existing = pod("old", on="a", **required_anti_affinity(term()))
    return ConformanceCase([*_zones(), existing], pod(labels=DB), "c d", SYMMETRIC)


def affinity_is_not_symmetric() -> ConformanceCase:
    return ConformanceCase(
        [*_zones(), pod("old", on="a", **required_pod_affinity(term()))], pod(labels=DB), "a b c d"
    )


def existing_anti_affinity_uses_its_own_namespace() -> ConformanceCase:
    existing = pod("old", on="a", namespace="other", **required_anti_affinity(term()))
    return ConformanceCase([*_zones(), existing], pod(labels=DB), "a b c d")


def existing_anti_affinity_may_select_other_namespace() -> ConformanceCase:
    pod_spec = term(namespaceSelector=selecting(team="x"))
    existing = pod("old", on="a", **required_anti_affinity(pod_spec))
    namespaces = [namespace("other", team="x")]
    return ConformanceCase(
        [*_zones(), *namespaces, existing], pod(labels=DB, namespace="other"), "c d", SYMMETRIC
    )


def terminating_pod_anti_affinity_applies() -> ConformanceCase:
    existing = as_terminating(pod("old", on="a", **required_anti_affinity(term())))
    return ConformanceCase([*_zones(), existing], pod(labels=DB), "c d", SYMMETRIC)


def terminal_pod_anti_affinity_is_ignored() -> ConformanceCase:
    existing = as_terminal(pod("old", on="a", **required_anti_affinity(term())))
    return ConformanceCase([*_zones(), existing], pod(labels=DB), "a b c d")


def preferred_anti_affinity_does_not_filter() -> ConformanceCase:
    preferred = [{"weight": 100, "podAffinityTerm": term()}]
    pod_spec = pod(affinity={"podAntiAffinity": {PREFERRED: preferred}})
    return ConformanceCase([*_zones(), _db("a")], pod_spec, "a b c d")


def existing_preferred_anti_affinity_does_not_filter() -> ConformanceCase:
    preferred = [{"weight": 100, "podAffinityTerm": term()}]
    existing = pod("old", on="a", affinity={"podAntiAffinity": {PREFERRED: preferred}})
    return ConformanceCase([*_zones(), existing], pod(labels=DB), "a b c d")


# ---------------------------------------------------------------------- matchLabelKeys, mismatch...


def match_label_keys_select_same_revision() -> ConformanceCase:
    """The API server writes the pod's own value into the selector when the pod is created."""
    cluster = [*_zones(), pod("x", on="a", labels={**DB, "rev": "1"})]
    cluster += [pod("y", on="c", labels={**DB, "rev": "2"})]
    pod_spec = required_pod_affinity(term(matchLabelKeys=["rev"]))
    return ConformanceCase(cluster, pod(labels={"rev": "2"}, **pod_spec), "c", AFFINITY)


def missing_match_label_key_is_ignored() -> ConformanceCase:
    cluster = [*_zones(), pod("x", on="a", labels={**DB, "rev": "1"})]
    return ConformanceCase(
        cluster, pod(**required_pod_affinity(term(matchLabelKeys=["rev"]))), "a b", AFFINITY
    )


def mismatch_label_keys_select_other_revisions() -> ConformanceCase:
    cluster = [*_zones(), pod("x", on="a", labels={**DB, "rev": "1"})]
    cluster += [pod("y", on="c", labels={**DB, "rev": "2"})]
    pod_spec = required_anti_affinity(term(mismatchLabelKeys=["rev"]))
    return ConformanceCase(cluster, pod(labels={"rev": "2"}, **pod_spec), "c d", ANTI)


def mismatch_label_keys_select_unlabeled_pods() -> ConformanceCase:
    """NotIn matches a missing label."""
    cluster = [*_zones(), _db("a")]
    pod_spec = required_anti_affinity(term(mismatchLabelKeys=["rev"]))
    return ConformanceCase(cluster, pod(labels={"rev": "2"}, **pod_spec), "c d", ANTI)
