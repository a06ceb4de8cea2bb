"""Tracking of machines that were created but never ran a pod."""

from unmoor.sim.demo.unused_node_claims import MAX_DELETED_UNUSED, UnusedNodeClaimTracker

WEB_1, WEB_2 = ("shop", "web-1"), ("shop", "web-2")


def make_tracker() -> UnusedNodeClaimTracker:
    tracker = UnusedNodeClaimTracker()
    tracker.node_claim_created("general-a")
    tracker.set_nominations({"machine/general-a": (WEB_1, WEB_2), "node/b": (("shop", "db-0"),)})
    return tracker


def test_nomination_lasts_until_next_plan() -> None:
    tracker = make_tracker()
    assert tracker.is_nominated(WEB_1)

    tracker.set_nominations({"machine/general-a": (WEB_2,)})

    assert not tracker.is_nominated(WEB_1)
    tracker.clear_nomination(WEB_2)
    assert not tracker.is_nominated(WEB_2)


def test_node_claim_is_unneeded_once_its_pods_are_bound_elsewhere_or_deleted() -> None:
    tracker = make_tracker()
    tracker.node_claim_registered("general-a", "i-a")

    assert tracker.pod_bound(WEB_1, "i-b") == []
    assert tracker.pod_deleted(WEB_2) == ["general-a"]
    assert tracker.list_unused() == ["general-a"]
    assert tracker.pod_deleted(WEB_2) == [], "it is reported only once"


def test_any_bound_pod_marks_node_claim_as_used() -> None:
    tracker = make_tracker()
    tracker.node_claim_registered("general-a", "i-a")

    assert tracker.pod_bound(("shop", "guest"), "i-a") == []

    assert tracker.is_used("i-a")
    assert not tracker.is_awaiting_pods("general-a")
    assert tracker.list_unused() == []


def test_pod_bound_before_registration_marks_node_claim_as_used() -> None:
    tracker = make_tracker()
    tracker.pod_bound(WEB_1, "i-a")
    tracker.node_claim_registered("general-a", "i-a")

    assert tracker.list_unused() == []


def test_already_bound_pod_is_not_expected_on_node_claim() -> None:
    """Its replacement pod is expected instead, so its deletion frees no machine."""
    tracker = UnusedNodeClaimTracker()
    tracker.pod_bound(WEB_1, "i-old")
    tracker.node_claim_created("general-a")
    tracker.set_nominations({"machine/general-a": (WEB_1,)})

    assert tracker.pod_deleted(WEB_1) == []


def test_unregistered_and_user_created_node_claims_are_not_unused() -> None:
    tracker = make_tracker()
    tracker.node_claim_registered("by-hand", "i-c")

    assert tracker.list_unused() == []


def test_deleted_objects_are_dropped() -> None:
    tracker = UnusedNodeClaimTracker()

    for number in range(10 * MAX_DELETED_UNUSED):
        node_claim, node, pod = f"general-{number}", f"i-{number}", ("shop", f"web-{number}")
        tracker.node_claim_created(node_claim)
        tracker.set_nominations({f"machine/{node_claim}": (pod,)})
        tracker.node_claim_registered(node_claim, node)
        if number % 2:
            tracker.pod_bound(pod, node)
        tracker.pod_deleted(pod)
        tracker.node_deleted(node)
        tracker.node_claim_deleted(node_claim)

    assert tracker.size == MAX_DELETED_UNUSED
    assert tracker.list_unused() == sorted(
        f"general-{number}" for number in range(8 * MAX_DELETED_UNUSED, 10 * MAX_DELETED_UNUSED, 2)
    )


def test_deleted_node_claim_stays_unused_only_if_it_registered() -> None:
    tracker = make_tracker()
    tracker.node_claim_created("general-b")
    tracker.node_claim_registered("general-a", "i-a")

    tracker.node_claim_deleted("general-a")
    tracker.node_claim_deleted("general-b")

    assert tracker.list_unused() == ["general-a"]
    assert not tracker.is_awaiting_pods("general-b")
