"""Label syntax, restricted names and typo suggestions."""

import pytest

from unmoor.model import names


@pytest.mark.parametrize(
    "key",
    ["a", "A1", "a-b_c.d", "example.com/a", "a.b.c/D", "x" * 63, f"{'a' * 63}.example/x"],
)
def test_qualified_names(key: str) -> None:
    assert names.check_qualified_name(key) == ""


@pytest.mark.parametrize(
    "key",
    [
        "",
        "-a",
        "a-",
        "a b",
        "/a",
        "a/",
        "A.com/a",
        "a/b/c",
        "a_b/c",
        "x" * 64,
        f"{'a' * 254}/x",
        "ä",
        "a\n",
    ],
)
def test_invalid_qualified_names(key: str) -> None:
    assert names.check_qualified_name(key)


@pytest.mark.parametrize("value", ["", "a", "A-1_2.3", "x" * 63])
def test_label_values(value: str) -> None:
    assert names.check_label_value(value) == ""


@pytest.mark.parametrize("value", ["-a", "a-", "a b", "a/b", "x" * 64, "a\n"])
def test_invalid_label_values(value: str) -> None:
    assert names.check_label_value(value)


@pytest.mark.parametrize(
    ("key", "is_restricted"),
    [
        ("team", False),
        ("example.com/team", False),
        ("kubernetes.io/team", True),
        ("sub.kubernetes.io/team", True),
        ("notkubernetes.io/team", False),
        ("k8s.io/team", True),
        ("karpenter.sh/team", True),
        ("karpenter.k8s.aws/team", True),
        ("kops.k8s.io/instancegroup", False),
        ("sub.kops.k8s.io/x", True),
        ("node.kubernetes.io/team", False),
        ("sub.node.kubernetes.io/team", True),
        ("node-restriction.kubernetes.io/team", False),
        (names.ZONE, False),
        (names.CAPACITY_TYPE, False),
        (names.INSTANCE_CATEGORY, False),
        (names.HOSTNAME, True),
        (names.EMPTINESS_TIMESTAMP, True),
    ],
)
def test_restricted_labels(key: str, *, is_restricted: bool) -> None:
    """Domains match by suffix, exceptions by equality; well-known labels are always allowed."""
    assert bool(names.check_restricted_label(key)) is is_restricted


def test_label_aliases_are_normalized() -> None:
    assert names.normalize_label("beta.kubernetes.io/arch") == names.ARCH
    assert names.normalize_label("topology.ebs.csi.aws.com/zone") == names.ZONE
    assert names.normalize_label("team") == "team"
    assert set(names.LABEL_ALIASES.values()) <= names.WELL_KNOWN_LABELS


@pytest.mark.parametrize(
    ("key", "is_restricted"),
    [
        ("kubernetes.io/cluster/prod", True),
        ("kubernetesxio/cluster/prod", False),
        ("kubernetes.io/clusters", False),
        ("kubernetes.io/cluster", False),
        (names.PROVISIONER_NAME, True),
        (names.KARPENTER_MANAGED_BY, True),
        ("karpenter.sh/managed-by/x", False),
        ("Name", False),
    ],
)
def test_restricted_tags(key: str, *, is_restricted: bool) -> None:
    """T425, T426: parts of a restricted name are fine, and "." stands for itself."""
    assert names.is_restricted_tag(key) is is_restricted


@pytest.mark.parametrize(
    ("name", "suggestion"),
    [
        ("topology.kubernetes.io/zon", names.ZONE),
        ("topology.kubernetesio/zone", names.ZONE),
        ("zone", names.ZONE),
        ("karpenter.sh/capacitytype", names.CAPACITY_TYPE),
        ("team", ""),
        ("", ""),
    ],
)
def test_closest_match_suggests_known_labels(name: str, suggestion: str) -> None:
    """T382: truncation, edit distance, unknown."""
    assert names.closest_match(name, sorted(names.WELL_KNOWN_LABELS)) == suggestion


def test_overlong_name_is_not_compared() -> None:
    assert names.closest_match("In" * 500_000, ["In", "NotIn"]) == ""
