"""The dry runs of ``unmoor adopt``, against Karpenter's CRDs and a real admission policy."""

import subprocess

from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.karpenter import TIMEOUT_S, deployment, node_pool


def deny_dry_runs():
    """Return a policy and its binding, which leave Karpenter's own writes alone."""
    head = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": "guard"}}
    rule = {key: ["*"] for key in ("apiGroups", "apiVersions", "operations")}
    policy = {
        "matchConstraints": {"resourceRules": [rule | {"resources": ["nodes", "nodeclaims"]}]},
        "validations": [{"expression": "!request.dryRun"}],
    }
    binding = {"policyName": "guard", "validationActions": ["Deny"]}
    return (
        head | {"kind": "ValidatingAdmissionPolicy", "spec": policy},
        head | {"kind": "ValidatingAdmissionPolicyBinding", "spec": binding},
    )


def test_adopt_refuses_a_pool_once_a_policy_denies_its_writes(karpenter):
    def adopt():
        command = [UNMOOR, "adopt", "web", "--dry-run", "--kubeconfig", karpenter.plane.kubeconfig]
        return subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=TIMEOUT_S
        )

    karpenter.create_pool(node_pool("web"))
    karpenter.deploy(deployment("web", pool="web"))

    admitted = adopt()
    assert admitted.returncode == 0, admitted.stdout
    assert "could not check" not in admitted.stderr
    assert len(karpenter.claims("web")) == 1

    karpenter.plane.create(*deny_dry_runs())

    karpenter.until("denials", lambda: adopt().stdout.count("UNSAFE [adopt-write-denied]") == 2)
