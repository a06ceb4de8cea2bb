"""The configurations in the page on the node agent give the periods that it states."""

import yaml

from tests.support.docs.docs import FENCE
from tests.tidy import tree
from unmoor.policy.shutdown import config
from unmoor.policy.shutdown.config import CRITICAL_PRIORITY, Bucket

PAGE = (tree.ROOT / "docs/without-karpenter/agent.md").read_text()
TWO_PHASES, BY_PRIORITY = (
    config.parse(yaml.safe_load(block)) for kind, block in FENCE.findall(PAGE) if kind == "yaml"
)


def test_example_with_two_phases():
    assert (TWO_PHASES.errors, TWO_PHASES.warnings) == ((), ())
    assert TWO_PHASES.config.buckets == (Bucket(0, 20), Bucket(CRITICAL_PRIORITY, 10))


def test_example_with_ranges_of_priorities():
    expected = (Bucket(0, 40), Bucket(1000, 90), Bucket(CRITICAL_PRIORITY, 15))

    assert (BY_PRIORITY.errors, BY_PRIORITY.warnings) == ((), ())
    assert BY_PRIORITY.config.buckets == expected
