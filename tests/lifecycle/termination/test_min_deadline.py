"""A clock that is ahead does not shorten the deadline of a node that was drained before."""

from tests.support.builders import at, make_view, moment, node, pod
from unmoor.drain.deadlines.drain_deadline import get_deadline
from unmoor.lifecycle.termination import drain
from unmoor.lifecycle.termination.drain_options import DrainOptions
from unmoor.model.core.meta import with_meta


def test_the_minimum_of_a_deadline_counts_from_the_deletion():
    def reconcile(current, memory, at_s):
        options = DrainOptions(deadline=get_deadline(current, 180))
        return drain.reconcile(make_view(current, pod()), current, options, memory, moment(at_s))

    # The API server's clock is ten minutes behind when the node is deleted, at 600 s.
    deleted = with_meta(node(), deletion_timestamp=at(0))
    memory = reconcile(node(), None, 0).memory
    memory = reconcile(deleted, memory, 600).memory

    assert not reconcile(deleted, memory, 770).is_past_deadline
    assert reconcile(deleted, memory, 790).is_past_deadline
