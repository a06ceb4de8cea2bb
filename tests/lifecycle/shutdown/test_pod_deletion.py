"""The node agent's retries and volume counts when it deletes pods (R73)."""

import msgspec
import pytest

from tests.support.builders import node, pod, replace_fields
from unmoor.lifecycle.shutdown import pod_deletion
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod_spec import Volume


def test_retries_back_off_unless_retry_after_is_set() -> None:
    assert [pod_deletion.backoff_s(retries, None) for retries in range(5)] == [0.2, 0.4, 0.8, 1, 1]
    assert pod_deletion.backoff_s(0, 3) == 3


@pytest.mark.parametrize(
    ("source", "kept"),
    [
        ({"persistentVolumeClaim": {"claimName": "shared"}}, 1),
        ({"ephemeral": {}}, 2),
        ({"awsElasticBlockStore": {}}, 2),
        ({"emptyDir": {}}, 0),
    ],
)
def test_volumes_kept_in_use_by_remaining_pods(source: JSON, kept: int) -> None:
    volume = msgspec.convert({"name": "data", **source}, Volume)
    spared = [replace_fields(pod(), metadata__uid=uid, spec__volumes=(volume,)) for uid in "ab"]
    busy = replace_fields(node(), status__volumes_in_use=("x", "y", "z"))

    assert pod_deletion.count_remaining_volumes(busy, (), spared) == kept
