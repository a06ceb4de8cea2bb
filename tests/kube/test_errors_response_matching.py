"""A success response is accepted only if it is about the requested object."""

import pytest

from unmoor.kube.errors import check_response_matches
from unmoor.model import kinds
from unmoor.model.core.meta import JSON

POD = kinds.PODS.ref("a", "shop")
POD_META = {"namespace": "shop", "name": "a"}
MATCHING: list[JSON] = [{"kind": "Pod", "metadata": POD_META}, {"metadata": POD_META}]
DELETED: list[JSON] = [
    {"kind": "Status", "status": "Success"},
    # kube-apiserver can return empty metadata for a deleted object.
    {"kind": "Pod", "metadata": {}, "spec": {}},
]
MISMATCHED: list[JSON] = [
    {},
    {"kind": "Pod"},
    {"kind": "Pod", "metadata": {"namespace": "shop", "name": "b"}},
    {"kind": "Pod", "metadata": {"namespace": "other", "name": "a"}},
    {"kind": "Node", "metadata": POD_META},
    {"kind": "Node", "metadata": {}},
]


@pytest.mark.parametrize("may_be_status", [False, True])
def test_matching_response_is_accepted(*, may_be_status: bool) -> None:
    assert not any(
        check_response_matches(response, POD, "", may_be_status=may_be_status)
        for response in MATCHING
    )


@pytest.mark.parametrize("may_be_status", [False, True])
@pytest.mark.parametrize("response", MISMATCHED, ids=str)
def test_mismatched_response_is_rejected(response: JSON, *, may_be_status: bool) -> None:
    assert check_response_matches(response, POD, "", may_be_status=may_be_status)


@pytest.mark.parametrize("response", DELETED, ids=str)
def test_delete_response_is_accepted_only_for_deletes(response: JSON) -> None:
    assert not check_response_matches(response, POD, "", may_be_status=True)
    assert check_response_matches(response, POD, "", may_be_status=False)
