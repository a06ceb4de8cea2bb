"""Two fixed clusters of `make random-clusters`, small enough for the model to try their ties."""

import pytest

from tests.support.e2e.random_clusters.batch import describe, run_batch

SEEDS = (1066, 1134)


@pytest.mark.timeout(1800)
def test_unmoor_and_the_model_end_where_real_karpenter_does(tmp_path):
    found = run_batch(SEEDS, tmp_path)

    assert [describe(seed, other, tmp_path) for seed in SEEDS for other in found[seed]] == []
