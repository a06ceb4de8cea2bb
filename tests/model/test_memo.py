"""Memoized results last exactly as long as their inputs."""

from tests.support.builders import make_view, node, node_claim, node_pool, pod
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model import memo
from unmoor.model.kinds import NODES, PODS


@memo.memoize(NODES)
def list_nodes(view, prefix=""):
    return [n.name for n in view.sorted(NODES) if n.name.startswith(prefix)]


def test_only_a_write_to_a_declared_kind_drops_a_result():
    view = make_view(node("a"))
    first = list_nodes(view)

    view._put(pod())
    assert list_nodes(view) is first
    view._put(node("b"))
    assert list_nodes(view) == ["a", "b"]
    view._drop(NODES.kind, ("", "a"))
    assert list_nodes(view) == ["b"]


@BOTH_KINDS
def test_both_versions_of_a_kind_drop_its_results(pool_kind):
    claim = node_claim("m-a", provider_id="sim:///a")
    view = make_view(claim)
    assert view.node_claims_by_provider_id("sim:///a")

    view._drop(pool_kind.terms.claim_kind, claim.key)

    assert not view.node_claims_by_provider_id("sim:///a")


@memo.memoize()
def list_pods(view):
    return [p.name for p in view.sorted(PODS)]


def test_a_live_view_keeps_a_result_of_the_whole_view_only_during_a_step():
    view = make_view()
    with view.memos.unchanged():
        assert list_pods(view) is list_pods(view)

    view._put(pod("web"))
    assert list_pods(view) == ["web"]
    with view.memos.unchanged():
        assert list_pods(view) == ["web"]


def test_a_later_pass_reuses_the_result_of_an_earlier_one():
    view = make_view(node("a"))

    assert list_nodes(view.freeze()) is list_nodes(view.freeze())


def test_a_pass_that_outlasts_a_write_does_not_affect_the_live_view():
    view = make_view(node("a"))
    frozen = view.freeze()
    view._put(node("b"))

    assert list_nodes(frozen) == ["a"]
    assert list_nodes(view) == ["a", "b"]
    assert list_nodes(frozen.freeze()) == ["a"]


def test_without_kinds_a_result_is_kept_in_one_frozen_view():
    create, view = memo.memoize()(lambda _: object()), make_view()
    frozen = view.freeze()

    assert create(view) is not create(view)
    assert create(frozen) is create(frozen)
    assert create(frozen) is not create(frozen.freeze())


def test_a_new_object_does_not_get_the_result_of_a_freed_one():
    in_view = memo.memoize(key=memo.by_identity)(lambda _, pool: pool.name)
    alone = memo.memoize_object(lambda pool: pool.name, max_objects=2)
    view, names = make_view().freeze(), [*"abcdef"]

    assert [in_view(view, node_pool(name)) for name in names] == names
    assert [alone(node_pool(name)) for name in names] == names


def test_the_number_of_results_is_limited():
    view = make_view()
    for number in range(memo.MAX_RESULTS + 1):
        list_nodes(view, str(number))

    assert sum(map(len, view.memos.tables.values())) <= memo.MAX_RESULTS


def test_a_result_that_goes_stale_after_many_reuses_is_reported():
    count_nodes = memo.memoize(PODS)(lambda view: len(view.all(NODES)))
    view, reports = make_view(), []
    with memo.recomputing(reports.append):
        for _ in range(2 * memo.RECOMPUTED_FIRST):
            count_nodes(view)
        view._put(node("a"))
        for _ in range(memo.RECOMPUTED_EVERY):
            count_nodes(view)

    [report] = reports
    assert "has 0, but the result is 1" in report
