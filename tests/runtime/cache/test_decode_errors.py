"""Details extracted from objects that fail to decode."""

from typing import Any

import msgspec
import pytest

from unmoor.model.core.meta import JSON, Ref
from unmoor.model.core.pod import Pod
from unmoor.runtime.cache.decode_errors import to_undecodable
from unmoor.runtime.ports import Undecodable

META = {"name": "odd", "namespace": "shop", "uid": "u-1", "resourceVersion": "7"}


def read(body: JSON) -> Undecodable:
    with pytest.raises(msgspec.ValidationError) as failed:
        msgspec.convert(body, Pod)
    return to_undecodable("Pod", body, failed.value)


def test_identity_and_node_are_extracted() -> None:
    result = read({"metadata": META, "spec": {"nodeName": "a", "priority": "high"}})

    assert result.ref == Ref("Pod", "odd", namespace="shop", uid="u-1")
    assert (result.resource_version, result.node, result.is_deleted) == ("7", "a", False)


@pytest.mark.parametrize(
    ("spec", "problem"),
    [
        ({"priority": "high"}, 'got `str` - at `$.spec.priority` (value: "high")'),
        (
            {"tolerations": [{"key": "a"}, {"key": 5}]},
            "spec.tolerations[1].key is 5, but it must be a string; put the value in quotes",
        ),
        (
            {"nodeSelector": {"zone": "a", "disk": 5}},
            "spec.nodeSelector[disk] is 5, but it must be a string; put the value in quotes",
        ),
        ({"containers": [{"name": {"x": "y" * 500}}]}, "... (509 characters))"),
        (7, "got `int` - at `$.spec` (value: 7)"),
    ],
    ids=["field", "item", "map", "long", "whole"],
)
def test_problem_names_field_and_value(spec: Any, problem: str) -> None:
    assert read({"metadata": META, "spec": spec}).problem.endswith(problem)


@pytest.mark.parametrize("spec", [7, None, [], {"nodeName": 5}, {"nodeName": None}, {}])
def test_unreadable_node_name_is_empty(spec: Any) -> None:
    assert read({"metadata": {**META, "labels": 1}, "spec": spec}).node == ""


@pytest.mark.parametrize("body", [{}, {"metadata": 7}, {"metadata": {"name": 5, "uid": []}}])
def test_malformed_metadata_does_not_raise(body: JSON) -> None:
    result = to_undecodable("Pod", body, "unexpected end of data")

    assert result == Undecodable(Ref("Pod", ""), "", "unexpected end of data")


def test_message_is_unchanged_if_path_does_not_exist() -> None:
    message = "Invalid - at `$.spec.priority.more[3]`"

    assert to_undecodable("Pod", {"spec": {"priority": "high"}}, message).problem == message


def test_deep_nesting_is_named_instead_of_the_stack_overflow() -> None:
    result = to_undecodable("Pod", {"metadata": META}, RecursionError("Stack overflow"))

    assert result.problem == "it is nested too deeply"
