"""Polling of the interruption queue."""

import pytest
from msgspec.structs import replace

from tests.support import builders
from unmoor.lifecycle.interruption import polling
from unmoor.model.config.settings import AWSSettings, Settings
from unmoor.model.state.snapshot import View


@pytest.mark.parametrize(("cluster", "receives"), [("shop", 1), ("", 0)])
def test_the_queue_is_read_only_with_a_cluster_name(cluster, receives):
    view = View.from_objects(
        identity=replace(builders.IDENTITY, cluster=cluster, has_interruptions=True),
        settings=Settings(aws=AWSSettings(interruption_queue_name="notices")),
    )
    step = polling.receive(view, "", None, builders.moment())
    assert len(step.effects) == receives
