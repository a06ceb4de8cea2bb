"""Cloud errors are counted by kind and re-raised unchanged (T380)."""

from typing import Any

import pytest

from unmoor.app.observability.cloud_metrics import MeteredCloud
from unmoor.app.observability.metrics import Metrics
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import CloudError, Unreachable


class StubCloud:
    """A cloud whose ``get`` raises the given error, or returns the provider ID."""

    scheme = "test"

    def __init__(self, error: Exception | None) -> None:
        self.error = error

    async def get(self, provider_id: str) -> Any:
        if self.error is not None:
            raise self.error
        return provider_id


@pytest.mark.parametrize(
    ("error", "label"),
    [
        pytest.param(CloudError("not-found", "gone"), "not-found", id="T380"),  # T380
        pytest.param(CloudError("insufficient-capacity", "none"), "insufficient-capacity"),
        pytest.param(CloudError("failed", "who knows"), "failed"),
        pytest.param(Unreachable("request timed out"), "unreachable"),
    ],
)
async def test_error_is_counted_by_kind(error: Exception, label: str) -> None:
    metrics = Metrics(SystemClock())
    cloud: Any = StubCloud(error)

    with pytest.raises(type(error)) as caught:
        await MeteredCloud(cloud, metrics, SystemClock()).get("test:///a")

    assert caught.value is error
    lines = [line for line in metrics.render().decode().splitlines() if "errors_total{" in line]
    (sample,) = [line for line in lines if 'method="Get"' in line]
    assert f'error="{label}"' in sample
    assert sample.endswith(" 1.0")


async def test_successful_call_is_timed_and_not_an_error() -> None:
    metrics = Metrics(SystemClock())
    cloud: Any = StubCloud(None)

    result: Any = await MeteredCloud(cloud, metrics, SystemClock()).get("test:///a")

    text = metrics.render().decode()
    assert result == "test:///a"
    assert 'cloudprovider_duration_seconds_count{controller="unmoor",method="Get"' in text
    assert 'method="Get",provider="test",error' not in text
