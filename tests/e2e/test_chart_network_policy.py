"""The chart's NetworkPolicy. No network plug-in enforces it here, so the tests read its rules."""

import pytest
import yaml

from tests.support.controlplane import ControlPlane
from tests.support.e2e.chart import MODES, get_container, render, template

pytestmark = pytest.mark.e2e

ALL_MODES = (*MODES, "rescue", "webhook")
PROMETHEUS = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "monitoring"}}}
API_SERVER = {"ipBlock": {"cidr": "10.0.0.0/28"}}
TO_API_SERVER = {"to": [API_SERVER], "ports": [{"protocol": "TCP", "port": 443}]}
STRICT = {
    "webhook": {"enabled": True, "port": 10250},
    "networkPolicy": {
        "enabled": True,
        "metricsFrom": [PROMETHEUS],
        "webhookFrom": [API_SERVER],
        "egress": [TO_API_SERVER],
    },
}
DEFAULT = {"networkPolicy": {"enabled": True}}


def find_all(manifests, kind="NetworkPolicy"):
    return [manifest for manifest in manifests if manifest["kind"] == kind]


def get_peers_by_port(rules, direction):
    return {
        (port["protocol"], port["port"]): rule.get(direction, "any")
        for rule in rules
        for port in rule["ports"]
    }


@pytest.mark.parametrize("values", [{}, {"networkPolicy": None}], ids=["default", "older-values"])
def test_there_is_no_policy_by_default(values):
    assert find_all(render("webhook", values)) == []


@pytest.mark.parametrize("mode", ALL_MODES)
def test_the_policy_admits_exactly_the_ports_of_the_mode_and_leaves_egress_alone(mode):
    manifests = render(mode, DEFAULT)

    [policy] = find_all(manifests)
    assert policy["spec"]["policyTypes"] == ["Ingress"]
    assert get_peers_by_port(policy["spec"]["ingress"], "from") == {
        ("TCP", port["containerPort"]): "any" for port in get_container(manifests)["ports"]
    }


def test_limits_never_cut_off_probes_dns_or_the_other_replica():
    manifests = render("beside", STRICT | {"uiPort": 8080}, release="other")

    [policy], [deployment] = find_all(manifests), find_all(manifests, "Deployment")
    spec, replicas = policy["spec"], {"podSelector": deployment["spec"]["selector"]}
    assert spec["podSelector"] == deployment["spec"]["selector"]
    assert spec["policyTypes"] == ["Ingress", "Egress"]
    assert get_peers_by_port(spec["ingress"], "from") == {
        ("TCP", 8081): "any",
        ("TCP", 8000): [PROMETHEUS],
        ("TCP", 10250): [API_SERVER, replicas],
    }
    assert get_peers_by_port(spec["egress"], "to") == {
        ("UDP", 53): "any",
        ("TCP", 53): "any",
        ("TCP", 10250): [replicas],
        ("TCP", 443): [API_SERVER],
    }


@pytest.mark.parametrize(
    ("values", "named"),
    [
        ({"metricFrom": []}, "'metricFrom'"),
        ({"metricsFrom": [{"namespaceSelector": {"team": "a"}}]}, "'team'"),
        ({"webhookFrom": ["10.0.0.0/28"]}, "/networkPolicy/webhookFrom/0"),
        ({"webhookFrom": [{"ipBlock": {"cidr": "10.0.0.1"}}]}, "/ipBlock/cidr"),
        ({"egress": [{"from": [API_SERVER]}]}, "'from'"),
    ],
)
def test_wrong_value_is_named(values, named):
    result = template("webhook", {"networkPolicy": {"enabled": True} | values})

    assert result.returncode != 0
    assert named in result.stderr


def test_the_server_stores_the_policy_of_every_mode_unchanged(tmp_path):
    """A field that the server fills in or drops would be drift for Argo CD and Flux."""
    with ControlPlane(directory=tmp_path) as plane:
        for mode in ALL_MODES:
            for values in (DEFAULT, STRICT):
                [policy] = find_all(render(mode, values, namespace="default"))
                options = ("--dry-run=server", "--validate=strict", "--warnings-as-errors")
                result = plane.kubectl(
                    "create",
                    *options,
                    "--filename=-",
                    "--output=yaml",
                    input=yaml.safe_dump(policy),
                )

                assert yaml.safe_load(result.stdout)["spec"] == policy["spec"]
