"""What an agent beside a kubelet waits for when it deletes pods (R73)."""

from __future__ import annotations

import msgspec
import pytest

from tests.builders import changed, node, pod
from unmoor.lifecycle.shutdown import deletion
from unmoor.model.base import JSON
from unmoor.model.scheduling import Volume


def test_retries_back_off_unless_the_server_names_the_wait() -> None:
    assert [deletion.pause_s(retries, None) for retries in range(5)] == [0.2, 0.4, 0.8, 1, 1]
    assert deletion.pause_s(0, 3) == 3


@pytest.mark.parametrize(
    ("source", "kept"),
    [
        ({"persistentVolumeClaim": {"claimName": "shared"}}, 1),
        ({"ephemeral": {}}, 2),
        ({"awsElasticBlockStore": {}}, 2),
        ({"emptyDir": {}}, 0),
    ],
)
def test_volumes_that_two_spared_pods_keep_in_use(source: JSON, kept: int) -> None:
    volume = msgspec.convert({"name": "data", **source}, Volume)
    spared = [changed(pod(), metadata__uid=uid, spec__volumes=(volume,)) for uid in "ab"]
    busy = changed(node(), status__volumes_in_use=("x", "y", "z"))

    assert deletion.volumes_kept(busy, (), spared) == kept
