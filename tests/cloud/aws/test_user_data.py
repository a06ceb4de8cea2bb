"""User data of each image family, read back as a node would read it."""

import subprocess
import tomllib
import traceback

import msgspec
import pytest
from msgspec.structs import replace

from tests.support.aws import bootstrap_parser
from unmoor.cloud.aws.cluster import ClusterInfo
from unmoor.cloud.aws.user_data import render
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.launch_config import LaunchConfig
from unmoor.runtime.ports import CloudError

FAMILIES = ("AL2023", "AL2", "Bottlerocket", "Windows2019", "Windows2022")
MIME_FAMILIES = ("AL2023", "AL2")
CLUSTER = ClusterInfo(
    name="shop",
    endpoint="https://api.shop.example",
    ca_bundle="Y2VydGlmaWNhdGU=",
    service_cidr="10.100.0.0/16",
)
LABELS = {"karpenter.sh/provisioner-name": "default", "team": "007", "empty": ""}
TAINTS = (
    Taint(key="dedicated", value="y", effect="NoExecute"),
    Taint(key="dedicated", value="1e3", effect="NoSchedule"),
    Taint(key="node.cilium.io/agent-not-ready", effect="NoExecute"),
)
KUBELET = {
    "clusterDNS": ["10.0.0.53"],
    "podsPerCore": 4,
    "systemReserved": {"cpu": "100m", "memory": "1Gi"},
    "kubeReserved": {"ephemeral-storage": "2Gi", "pid": "1000"},
    "evictionHard": {"memory.available": "5%", "nodefs.available": "1Gi"},
    "evictionSoft": {"memory.available": "7.5%"},
    "evictionSoftGracePeriod": {"memory.available": "1m30s"},
    "evictionMaxPodGracePeriod": 0,
    "imageGCHighThresholdPercent": 80,
    "imageGCLowThresholdPercent": 0,
    "cpuCFSQuota": False,
}
SPECIAL_TEXTS = (
    "a b",
    "a'b",
    'a"b',
    "a\\",
    "$(touch marker)",
    "`touch marker`",
    "'; touch marker; '",
    "a\ntouch marker",
    "a,b=c",
    "%h",
    "a\u2019; b",
    "</powershell>",
    "a\n--unmoor-boundary-0--\n",
    "a: {b: [c]} # d",
)
SECRET = "hunter2"
NODE_CONFIG = """\
apiVersion: node.eks.aws/v1alpha1
kind: NodeConfig
spec:
  cluster: {name: other}
  kubelet:
    config: {maxPods: 5, shutdownGracePeriod: 30s}
    flags: ["--node-labels=extra=yes,team=other"]
"""
MULTIPART = """\
MIME-Version: 1.0
Content-Type: multipart/mixed; boundary="B"

--B
Content-Type: text/cloud-config

packages: [jq]
--B
Content-Type: multipart/mixed; boundary="INNER"

--INNER
Content-Type: text/x-shellscript
Content-Transfer-Encoding: base64

IyEvYmluL3NoCnRydWUK
--INNER--
--B--
"""


def user_data(family, text="", *, cluster=CLUSTER, labels=LABELS, taints=TAINTS, **fields):
    node_class = LaunchConfig(name="web", ami_family=family, user_data=text, **fields)
    return render(node_class, cluster, labels=labels, taints=taints, max_pods=29)


def error_message(family, text="", **arguments):
    with pytest.raises(CloudError) as caught:
        user_data(family, text, **arguments)
    assert caught.value.kind == "invalid"
    assert caught.value.message.startswith("awsnodetemplate/web: ")
    assert SECRET not in "".join(traceback.format_exception(caught.value))
    return caught.value.message


@pytest.mark.parametrize("family", FAMILIES)
def test_a_node_joins_with_exactly_the_given_labels_and_taints(family):
    assert bootstrap_parser.parse(user_data(family)) == bootstrap_parser.Bootstrap(
        cluster_name="shop",
        endpoint=CLUSTER.endpoint,
        ca_bundle=CLUSTER.ca_bundle,
        labels=LABELS,
        taints=TAINTS,
        max_pods=29,
        kubelet={"clusterDNS": ["10.100.0.10"]},
    )


@pytest.mark.parametrize("family", FAMILIES)
def test_a_node_joins_without_labels_and_taints(family):
    node = bootstrap_parser.parse(user_data(family, labels={}, taints=()))
    assert (node.labels, node.taints) == ({}, ())


@pytest.mark.parametrize("family", FAMILIES)
def test_every_kubelet_setting_reaches_the_node(family):
    fields = {field.encode_name for field in msgspec.structs.fields(KubeletConfiguration)}
    assert fields - set(KUBELET) == {"maxPods", "containerRuntime"}
    kubelet = msgspec.convert({**KUBELET, "maxPods": 200}, KubeletConfiguration)
    node = bootstrap_parser.parse(user_data(family, kubelet=kubelet))
    expected = dict(KUBELET)
    if family == "Bottlerocket":
        del expected["podsPerCore"]
    assert (node.kubelet, node.max_pods) == (expected, 29)


@pytest.mark.parametrize("family", FAMILIES)
def test_reservations_written_as_numbers_become_strings(family):
    kubelet = KubeletConfiguration(kube_reserved={"cpu": 0.5, "pid": 100})
    node = bootstrap_parser.parse(user_data(family, kubelet=kubelet))
    assert node.kubelet["kubeReserved"] == {"cpu": "0.5", "pid": "100"}


@pytest.mark.parametrize("family", FAMILIES)
def test_labels_of_reserved_domains_are_left_to_registration(family):
    kept = {"notkubernetes.io/a": "b", "karpenter.k8s.aws/instance-family": "m5", "k8s.io": "c"}
    reserved = {"node-role.kubernetes.io/web": "", "kubernetes.io/role": "a", "kops.k8s.io/b": "c"}
    assert bootstrap_parser.parse(user_data(family, labels=kept | reserved)).labels == kept


@pytest.mark.parametrize("family", FAMILIES)
def test_order_and_repetition_do_not_change_the_user_data(family):
    reordered = {
        key: dict(reversed(value.items())) if isinstance(value, dict) else value
        for key, value in KUBELET.items()
    }
    assert user_data(family, kubelet=msgspec.convert(KUBELET, KubeletConfiguration)) == user_data(
        family,
        labels=dict(reversed(LABELS.items())),
        taints=(*reversed(TAINTS), TAINTS[0]),
        kubelet=msgspec.convert(reordered, KubeletConfiguration),
    )


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize(
    ("fields", "address"),
    [({"dns_ip": "10.100.0.53"}, "10.100.0.53"), ({"service_cidr": "fd30:1::/108"}, "fd30:1::a")],
)
def test_the_dns_address_comes_from_the_cluster(family, fields, address):
    node = bootstrap_parser.parse(user_data(family, cluster=replace(CLUSTER, **fields)))
    assert node.kubelet["clusterDNS"] == [address]


@pytest.mark.parametrize("family", FAMILIES)
def test_a_wrapped_ca_bundle_is_unwrapped(family):
    cluster = replace(CLUSTER, ca_bundle="Y2VydGlm\naWNhdGU=\n")
    assert bootstrap_parser.parse(user_data(family, cluster=cluster)).ca_bundle == CLUSTER.ca_bundle


@pytest.mark.parametrize("family", ["AL2023", "AL2", "Bottlerocket"])
def test_raid0_is_set_up_on_linux(family):
    assert bootstrap_parser.parse(user_data(family, instance_store_policy="RAID0")).raid0


def test_raid0_is_rejected_on_windows():
    assert "instanceStorePolicy" in error_message("Windows2022", instance_store_policy="RAID0")


def test_custom_user_data_is_unchanged_and_needs_no_cluster():
    text = " anything\r\n"
    assert user_data("Custom", text, cluster=ClusterInfo(name="")) == text


def test_ubuntu_is_rejected_with_a_remedy():
    message = error_message("Ubuntu")
    assert "spec.amiFamily Ubuntu is not supported" in message
    assert "Custom with an amiSelector" in message


@pytest.mark.parametrize(
    ("family", "field", "remedy"),
    [
        *((family, "name", "aws.clusterName") for family in FAMILIES),
        ("AL2023", "endpoint", "aws.clusterEndpoint"),
        ("AL2023", "ca_bundle", "aws.clusterCABundle"),
        ("AL2023", "service_cidr", "eks:DescribeCluster"),
        ("Bottlerocket", "endpoint", "aws.clusterEndpoint"),
        ("Bottlerocket", "ca_bundle", "aws.clusterCABundle"),
    ],
)
def test_missing_cluster_info_names_its_source(family, field, remedy):
    assert remedy in error_message(family, cluster=replace(CLUSTER, **{field: ""}))


@pytest.mark.parametrize("family", ["AL2", "Windows2022"])
def test_families_that_look_up_the_cluster_need_only_its_name(family):
    node = bootstrap_parser.parse(user_data(family, cluster=ClusterInfo(name="shop")))
    assert (node.cluster_name, node.endpoint, node.kubelet) == ("shop", "", {})


def test_the_size_limit_counts_bytes():
    assert user_data("Custom", "é" * 8192) == "é" * 8192
    assert "16,385 bytes" in error_message("Custom", "é" * 8192 + "a")


@pytest.mark.parametrize("family", FAMILIES)
def test_the_size_limit_includes_the_generated_part(family):
    message = error_message(family, f'{SECRET} = "{"a" * 16_300}"')
    assert "spec.userData (16,312 bytes)" in message
    assert "EC2 allows 16,384" in message


@pytest.mark.parametrize("family", MIME_FAMILIES)
@pytest.mark.parametrize(
    ("text", "parts"),
    [
        (" \n", []),
        ("\n#!/bin/sh\r\necho a\r\n", [("text/x-shellscript", "#!/bin/sh\necho a\n")]),
        ('echo "a: b"', [("text/x-shellscript", '#!/bin/bash\necho "a: b"')]),
        ("#!/bin/sh\necho grüß ✓\n", [("text/x-shellscript", "#!/bin/sh\necho grüß ✓\n")]),
        ("#cloud-config\na: b\n", [("text/cloud-config", "#cloud-config\na: b\n")]),
        ("Content-Type: text/cloud-config\n\na: é\n", [("text/cloud-config", "a: é\n")]),
        (
            "#!/bin/sh\n--unmoor-boundary-0\n--unmoor-boundary-1--\n",
            [("text/x-shellscript", "#!/bin/sh\n--unmoor-boundary-0\n--unmoor-boundary-1--\n")],
        ),
        (
            MULTIPART,
            [("text/cloud-config", "packages: [jq]"), ("text/x-shellscript", "#!/bin/sh\ntrue\n")],
        ),
    ],
)
def test_the_users_parts_come_first(family, text, parts):
    rendered = user_data(family, text)
    assert bootstrap_parser.read_parts(rendered)[:-1] == parts
    assert bootstrap_parser.parse(rendered).labels == LABELS


@pytest.mark.parametrize("family", MIME_FAMILIES)
@pytest.mark.parametrize(
    "text",
    [
        MULTIPART.replace("--B--", SECRET),
        MULTIPART.replace('boundary="B"', f'boundary="{SECRET}"'),
        MULTIPART.replace('boundary="B"', SECRET),
        MULTIPART.replace("\npackages: [jq]", f"echo {SECRET}"),
        f"MIME-Version: 1.0\n\n{SECRET}",
    ],
    ids=["unclosed", "other boundary", "no boundary", "no blank line", "no content type"],
)
def test_invalid_mime_is_rejected(family, text):
    assert "spec.userData is not valid MIME" in error_message(family, text)


def test_the_users_node_config_is_merged_and_loses_conflicts():
    node = bootstrap_parser.parse(user_data("AL2023", NODE_CONFIG))
    assert (node.cluster_name, node.max_pods) == ("shop", 29)
    assert node.labels == {**LABELS, "extra": "yes"}
    assert node.kubelet["shutdownGracePeriod"] == "30s"


def test_node_config_is_rejected_if_invalid_or_on_al2():
    assert "not valid YAML (at line 8)" in error_message("AL2023", f"{NODE_CONFIG}{SECRET}: a: b")
    assert "set spec.amiFamily to AL2023" in error_message("AL2", NODE_CONFIG)


def test_bottlerocket_keeps_the_users_settings_and_overrides_conflicts():
    rendered = user_data(
        "Bottlerocket",
        """
        [settings.host-containers.admin]
        enabled = true
        [settings.kubernetes]
        cluster-name = "other"
        max-pods = 5
        node-labels = {extra = "yes", team = "other"}
        node-taints = {mine = ["a:NoSchedule"]}
        kube-reserved = {cpu = "1"}
        """,
    )
    node = bootstrap_parser.parse(rendered)
    assert (node.cluster_name, node.max_pods, node.taints) == ("shop", 29, TAINTS)
    assert node.labels == {**LABELS, "extra": "yes"}
    assert node.kubelet["kubeReserved"] == {"cpu": "1"}
    assert tomllib.loads(rendered)["settings"]["host-containers"] == {"admin": {"enabled": True}}


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (f"[{SECRET}]\n[{SECRET}]", "not valid TOML (at line 2, column 9)"),
        (f"#!/bin/bash\necho {SECRET}", "not valid TOML (at line 2"),
        ("a = " + "[" * 5000, "not valid TOML"),
        (f'settings = "{SECRET}"', "settings is not a TOML table"),
        ("settings.kubernetes.node-labels = []", "kubernetes.node-labels is not a TOML table"),
    ],
    ids=["duplicate", "script", "deep", "settings", "labels"],
)
def test_invalid_toml_is_rejected(text, problem):
    assert problem in error_message("Bottlerocket", text)


@pytest.mark.parametrize("text", ["Write-Host a", "<powershell>\r\nWrite-Host a\r\n</powershell>"])
def test_windows_runs_the_users_script_first_in_one_block(text):
    rendered = user_data("Windows2022", text)
    assert rendered.startswith("<powershell>\nWrite-Host a\n\n& ")
    assert rendered.count("powershell>") == 2


def test_windows_rejects_text_outside_the_block():
    text = f"<powershell>{SECRET}</powershell><persist>true</persist>"
    assert "without tags" in error_message("Windows2022", text)


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize("text", SPECIAL_TEXTS)
def test_cluster_info_is_escaped(family, text):
    node = bootstrap_parser.parse(
        user_data(family, cluster=replace(CLUSTER, name=text, endpoint=text))
    )
    assert (node.cluster_name, node.endpoint, node.labels) == (text, text, LABELS)


@pytest.mark.parametrize("text", SPECIAL_TEXTS)
def test_labels_and_taints_are_escaped_in_structured_formats(text):
    taints = (Taint(key=text, value=text, effect="NoSchedule"),)
    node = bootstrap_parser.parse(user_data("Bottlerocket", labels={text: text}, taints=taints))
    assert (node.labels, node.taints) == ({text: text}, taints)
    assert bootstrap_parser.parse(user_data("AL2023", taints=taints)).taints == taints


@pytest.mark.parametrize("family", ["AL2", "Windows2022"])
@pytest.mark.parametrize("text", SPECIAL_TEXTS)
def test_values_that_would_be_split_again_are_rejected(family, text):
    assert "spec.labels" in error_message(family, labels={"a": text})
    assert "spec.labels" in error_message("AL2023", labels={text: "a"})
    assert "spec.taints" in error_message(family, taints=[replace(TAINTS[0], value=text)])
    for field, value in (("evictionHard", {"memory.available": text}), ("clusterDNS", [text])):
        kubelet = msgspec.convert({field: value}, KubeletConfiguration)
        assert f"kubeletConfiguration.{field}" in error_message(family, kubelet=kubelet)


def run_bootstrap(directory, rendered):
    """Run the generated script under bash, and return the arguments of a stub bootstrap.sh."""
    stub = directory / "bootstrap.sh"
    stub.write_text("#!/bin/bash\nprintf '%s\\0' \"$@\"\n")
    stub.chmod(0o755)
    script = bootstrap_parser.read_parts(rendered)[-1][1].replace("/etc/eks/", "./")
    result = subprocess.run(["bash", "-c", script], cwd=directory, capture_output=True, check=True)
    assert list(directory.iterdir()) == [stub]
    name, *args = result.stdout.decode().split("\0")[:-1]
    return name, dict(zip(args[::2], args[1::2], strict=True))


@pytest.mark.parametrize("text", SPECIAL_TEXTS)
def test_bash_passes_values_unchanged(tmp_path, text):
    rendered = user_data(
        "AL2",
        cluster=replace(CLUSTER, name=text, endpoint=text),
        kubelet=KubeletConfiguration(container_runtime=text),
    )
    name, options = run_bootstrap(tmp_path, rendered)
    assert name == options["--apiserver-endpoint"] == options["--container-runtime"] == text


def test_bootstrap_sh_gets_its_options_on_an_ipv6_cluster(tmp_path):
    rendered = user_data(
        "AL2",
        cluster=replace(CLUSTER, service_cidr="fd30:1::/108"),
        kubelet=KubeletConfiguration(eviction_hard={"memory.available": "5%"}),
    )
    _, options = run_bootstrap(tmp_path, rendered)
    assert options.pop("--kubelet-extra-args").split() == [
        "--node-labels=empty=,karpenter.sh/provisioner-name=default,team=007",
        "--register-with-taints=" + ",".join(map(str, TAINTS)),
        "--eviction-hard=memory.available<5%",
        "--max-pods=29",
    ]
    assert options == {
        "--apiserver-endpoint": CLUSTER.endpoint,
        "--b64-cluster-ca": CLUSTER.ca_bundle,
        "--dns-cluster-ip": "fd30:1::a",
        "--ip-family": "ipv6",
        "--service-ipv6-cidr": "fd30:1::/108",
        "--use-max-pods": "false",
    }
