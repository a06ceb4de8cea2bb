"""The model skips a search only while nothing that it reads has changed."""

import pytest

from tests.support import builders
from unmoor.model import names
from unmoor.model.core.meta import with_annotations, with_meta
from unmoor.model.state.snapshot import View
from unmoor.sim.karpenter import disruption
from unmoor.sim.karpenter.rest import update_rest

NODE, POD = builders.node(), builders.pod()


def search_at(view, *times_s):
    search = rest = None
    for time_s in times_s:
        rest = update_rest(view, rest, builders.moment(time_s))
        search = disruption.record_search(view, search, rest, builders.moment(time_s))
    return search


def test_searches_go_on_for_a_minute_after_a_change():
    view = View.from_objects(NODE, POD)
    assert not search_at(view, 0, 50).is_current(view, builders.moment(60))


def test_an_unchanged_cluster_is_searched_when_the_rest_of_five_minutes_ends():
    view = View.from_objects(NODE, POD)
    assert search_at(view, 0, 60).is_current(view, builders.moment(290))
    assert not search_at(view, 0, 60).is_current(view, builders.moment(300))


def test_the_end_of_a_protection_is_searched_at_the_next_poll():
    status = builders.replace_fields(POD.status, start_time=builders.at(0))
    protected = with_annotations(POD, {names.DO_NOT_DISRUPT: "3m"})
    view = View.from_objects(NODE, builders.replace_fields(protected, status=status))
    assert search_at(view, 0, 60).is_current(view, builders.moment(170))
    assert not search_at(view, 0, 60).is_current(view, builders.moment(180))


@pytest.mark.parametrize(
    ("written", "is_change"),
    [
        (with_meta(NODE, resource_version="999"), False),
        (with_annotations(NODE, {"team": "shop"}), True),
        (builders.pod("web-2"), True),
    ],
)
def test_a_change_other_than_a_heartbeat_is_searched_at_the_next_poll(written, is_change):
    view = View.from_objects(NODE, POD)
    search = search_at(view, 0, 60)
    view._put(written)
    assert search.is_current(view, builders.moment(70)) is not is_change
