"""What a controller in rescue mode logs at startup."""

from structlog.testing import capture_logs

from tests.support.builders import IDENTITY, node
from unmoor.app.operator.process import _log_unprotected_nodes
from unmoor.model.state.snapshot import View


def test_warning_names_the_nodes_that_will_not_be_rescued():
    view = View.from_objects(node("a"), node("b", is_ours=False), identity=IDENTITY)

    with capture_logs() as log:
        _log_unprotected_nodes(view)

    assert [entry["nodes"] for entry in log if "not be rescued" in entry["event"]] == ["b"]
