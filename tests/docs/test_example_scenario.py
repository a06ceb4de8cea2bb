"""The example of a scenario in ``tests/README.md`` passes as it is written."""

import re
import runpy
from pathlib import Path

import pytest

from tests.support.sim.simulated_cluster import BESIDE, STANDALONE


@pytest.mark.parametrize("mode", [BESIDE, STANDALONE])
def test_the_example_passes(mode, tmp_path):
    page = (Path(__file__).parents[1] / "README.md").read_text()
    blocks = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    path = tmp_path / "test_example.py"
    path.write_text(next(block for block in blocks if "@with_cluster" in block))

    [test] = (value for name, value in runpy.run_path(str(path)).items() if name[:5] == "test_")
    test(mode=mode)
