"""The tutorial in docs/shutdown.md, with a real kubectl on ``unmoor sim up``."""

import pytest

from hack import tutorial
from tests.support import controlplane

pytestmark = pytest.mark.e2e


def test_every_block_runs_and_prints_documented_output() -> None:
    controlplane.binaries_or_skip()  # for kubectl

    assert tutorial.run_tutorial(tutorial.ROOT / "docs/shutdown.md", timeout_s=120) == 6
