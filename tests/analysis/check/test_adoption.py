"""The differences that a handover makes, and the handovers that no controller serves."""

import pytest

from tests.support.analysis.adoption_cases import CASES
from tests.support.app.kubectl_dumps import load_snapshot
from unmoor.analysis.check.adoption import HandoverFacts, check_handovers
from unmoor.analysis.check.finding import CheckContext


def list_rules(objects, facts):
    snapshot = load_snapshot(*objects)
    cluster = CheckContext(snapshot.store, snapshot.moment, lambda _: None)
    findings = check_handovers(cluster, HandoverFacts(pools=snapshot.karpenter_pools, **facts))
    return [finding.rule for finding in findings]


@pytest.mark.parametrize(("rule", "bad", "good"), CASES)
def test_rule_reports_only_its_own_difference(rule, bad, good):
    assert list_rules(*bad) == [rule]
    assert list_rules(*good) == []
