"""The dry runs of ``unmoor adopt``, against a real API server and admission policy."""

from click.testing import CliRunner

from tests.support.app.kubectl_dumps import POOL_LABELS, node
from tests.support.controlplane import ControlPlane
from tests.support.model.v1_manifests import node_pool
from tests.support.real_time import eventually
from unmoor.app.cli import main
from unmoor.model import names


def deny_dry_runs():
    """Return a policy and its binding."""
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


def test_adopt_refuses_a_pool_once_a_policy_denies_its_writes():
    pool = node_pool("main")
    pool["metadata"]["annotations"] = dict.fromkeys(names.KARPENTER_POOL_HASHES, "1")
    with ControlPlane(components=()) as plane:
        crds = CliRunner().invoke(main, ["crds", "--api=v1"]).stdout
        plane.kubectl("create", "-f", "-", input=crds)
        plane.wait_for_crds()
        plane.create(pool, node("a", POOL_LABELS))
        adopt = ["adopt", "main", "--dry-run", f"--kubeconfig={plane.kubeconfig}"]

        admitted = CliRunner().invoke(main, adopt)

        assert admitted.exit_code == 0, admitted.output
        assert "could not check" not in admitted.output
        assert plane.get("nodeclaims")["items"] == []

        plane.create(*deny_dry_runs())

        denial = "UNSAFE [adopt-write-denied]"
        eventually("two denials", lambda: CliRunner().invoke(main, adopt).stdout.count(denial) == 2)
