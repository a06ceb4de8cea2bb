"""The chart on a real API server that imitates the admission of GKE and OpenShift."""

import json

import pytest
import yaml

from hack.release.manifests import CHART
from tests.support.controlplane import KUBECTL_POLL_S, ControlPlane
from tests.support.e2e import chart
from tests.support.real_time import eventually
from unmoor.model.crds.definitions import disruption_crd

pytestmark = pytest.mark.e2e

CRD = "crd/disruptions.unmoor.dev"
GKE_ADMISSION = """
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
  - name: ResourceQuota
    configuration:
      apiVersion: apiserver.config.k8s.io/v1
      kind: ResourceQuotaConfiguration
      limitedResources:
        - resource: pods
          matchScopes:
            - scopeName: PriorityClass
              operator: In
              values: [system-node-critical, system-cluster-critical]
"""
OPENSHIFT_USERS = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: user-range}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  validations:
    - message: the user must be in the range of the namespace
      expression: >-
        ([object.spec.?securityContext.?runAsUser, object.spec.?securityContext.?fsGroup] +
          object.spec.containers.map(c, c.?securityContext.?runAsUser))
        .all(id, !id.hasValue() || (id.value() >= 1000680000 && id.value() < 1000690000))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: user-range}
spec: {policyName: user-range, validationActions: [Deny]}
"""
"""OpenShift's ``restricted-v2`` also assigns a user to a pod that names none."""


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    directory = tmp_path_factory.mktemp("plane")
    (directory / "admission.yaml").write_text(GKE_ADMISSION)
    args = {"kube-apiserver": [f"--admission-control-config-file={directory}/admission.yaml"]}
    components = ("kube-controller-manager",)
    with ControlPlane(directory=directory, components=components, extra_args=args) as started:
        started.kubectl("create", "--filename=-", input=OPENSHIFT_USERS)
        started.wait_for_service_account()
        yield started


def try_pod(plane, namespace, **spec):
    """Return why the server rejects a pod, or ""."""
    spec["containers"] = [{"name": "main", "image": "app"}]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "other"}, "spec": spec}
    args = ("create", "--filename=-", "--dry-run=server", f"--namespace={namespace}")
    return plane.kubectl(*args, input=json.dumps(pod), check=False).stderr


def helm(plane, *args, namespace="unmoor"):
    options = (f"--namespace={namespace}", f"--kubeconfig={plane.kubeconfig}")
    result = chart.run_tool("helm", *args, *options)
    assert result.returncode == 0, result.stderr
    return result.stdout


def install(plane, mode, *options, namespace="unmoor"):
    """Install or upgrade the release that has the name of its namespace."""
    args = (namespace, CHART, "--install", "--create-namespace", chart.values_option(mode))
    helm(plane, "upgrade", *args, *options, namespace=namespace)


def test_webhook_mode_starts_its_pods_and_installs_no_crd(plane):
    def until(what, probe):
        return eventually(what, probe, poll_s=KUBECTL_POLL_S)

    fixed_user = {"securityContext": {"runAsUser": 65532}}
    until("the policy", lambda: "in the range" in try_pod(plane, "default", **fixed_user))
    critical = {"priorityClassName": "system-cluster-critical"}
    assert "insufficient quota to match these scopes" in try_pod(plane, "default", **critical)
    plane.kubectl("create", "namespace", "unmoor")
    plane.kubectl("label", "namespace/unmoor", "pod-security.kubernetes.io/enforce=restricted")

    install(plane, "webhook")

    until("both pods", lambda: len(plane.get("pods", "--namespace=unmoor")["items"]) == 2)
    assert try_pod(plane, "unmoor", **critical).count("quota") == 0
    assert plane.get("crds")["items"] == []


def test_only_the_release_that_installed_the_crd_manages_it(plane):
    def has_crd(namespace):
        manifest = helm(plane, "get", "manifest", namespace, namespace=namespace)
        return "kind: CustomResourceDefinition" in manifest

    install(plane, "beside", "--set=crd.install=false")
    assert plane.get("crds")["items"] == []

    install(plane, "beside")
    install(plane, "beside", "--set=replicas=1")
    install(plane, "observe", namespace="trial")
    assert (has_crd("unmoor"), has_crd("trial")) == (True, False)

    uid = plane.get(CRD)["metadata"]["uid"]
    install(plane, "webhook")
    helm(plane, "uninstall", "unmoor")
    assert plane.get(CRD)["metadata"]["uid"] == uid


@pytest.mark.parametrize("mode", [*chart.MODES, "rescue", "webhook"])
def test_the_modes_that_run_commands_render_the_crd(mode):
    manifests = filter(None, yaml.load_all(chart.template(mode).stdout, yaml.CSafeLoader))

    specs = [m["spec"] for m in manifests if m["kind"] == "CustomResourceDefinition"]

    assert specs == [json.loads(json.dumps(disruption_crd()["spec"]))] * (mode in chart.MODES)


def test_another_priority_needs_no_quota():
    manifests = chart.render("webhook", {"priorityClassName": "high"})

    assert "ResourceQuota" not in {manifest["kind"] for manifest in manifests}
