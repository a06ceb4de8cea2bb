"""The controller's ServiceAccount, and what the API server's audit log says about it."""

import json
from contextlib import suppress

import yaml

from tests.support.controlplane import ControlPlane
from tests.support.e2e import chart
from tests.support.e2e.deployment import DEPLOY, service_account_kubeconfig
from tests.support.real_time import WaitTimeoutError, eventually

READS = {"get", "list", "watch"}
V1_RESOURCES = ("nodepools", "nodeclaims", "ec2nodeclasses")
RBAC_KINDS = {"ServiceAccount", "Role", "RoleBinding", "ClusterRole", "ClusterRoleBinding"}


def audited_plane(directory, *, apiserver_args=(), manager_args=(), **options) -> ControlPlane:
    """A control plane that audits ServiceAccounts and evictions, and checks owner references."""
    policy = directory / "audit-policy.json"
    rule = {"level": "Metadata", "userGroups": ["system:serviceaccounts"]}
    evictions = {"level": "Metadata", "resources": [{"group": "", "resources": ["pods/eviction"]}]}
    header = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"]}
    policy.write_text(json.dumps(header | {"rules": [rule, evictions]}))
    args = (
        f"--audit-policy-file={policy}",
        f"--audit-log-path={directory / 'audit.log'}",
        "--enable-admission-plugins=OwnerReferencesPermissionEnforcement",
    )
    # If kube-scheduler misses the event that makes a pod schedulable, it tries again only after
    # five minutes by default, which is longer than the tests wait.
    retry = ("--pod-max-in-unschedulable-pods-duration=30s",)
    extra_args = {
        "kube-apiserver": (*args, *apiserver_args),
        "kube-controller-manager": manager_args,
        "kube-scheduler": retry,
    }
    return ControlPlane(directory=directory, extra_args=extra_args, **options)


def read_audit_log(plane: ControlPlane):
    *lines, _unfinished = (plane.directory / "audit.log").read_text().split("\n")
    return list(map(json.loads, lines))


def list_evicted_pods(plane: ControlPlane) -> list[str]:
    """Name the pod of each eviction that the API server admitted, whichever client asked."""
    events = (e for e in read_audit_log(plane) if _describe(e) == "create pods/eviction")
    return [event["objectRef"]["name"] for event in events if _get_code(event) == 201]


class Account:
    """Creates the ServiceAccount and the roles among `manifests`. The namespace must exist."""

    def __init__(self, plane: ControlPlane, manifests) -> None:
        self.plane, self.manifests = plane, manifests
        [own] = (item["metadata"] for item in manifests if item["kind"] == "ServiceAccount")
        self.user = f"system:serviceaccount:{own['namespace']}:{own['name']}"
        self.grant()
        self.kubeconfig = service_account_kubeconfig(plane, own["name"], own["namespace"])

    @classmethod
    def from_chart(cls, plane, mode, values=None, **names):
        return cls(plane, chart.render(mode, values, **names))

    @classmethod
    def from_deploy(cls, plane, files=("rbac.yaml", "rbac-simulated.yaml")):
        """Use the files that are rendered from the chart in standalone mode. It needs no helm."""
        texts = ((DEPLOY / file).read_text() for file in files)
        return cls(plane, [item for text in texts for item in yaml.safe_load_all(text)])

    @property
    def args(self) -> list[str]:
        """The container's arguments, followed by those that a process outside a pod needs."""
        local = ("--address=127.0.0.1", "--metrics-port=0", "--health-port=0")
        return [*chart.get_container(self.manifests)["args"], *local]

    def grant(self) -> None:
        items = [item for item in self.manifests if item["kind"] in RBAC_KINDS]
        # For a List, kubectl would fetch the whole OpenAPI schema, which times out under load.
        self.plane.kubectl("apply", "--filename=-", input="\n".join(map(json.dumps, items)))

    def _read_events(self):
        return [e for e in read_audit_log(self.plane) if e["user"].get("username") == self.user]

    def read_requests(self):
        """Return the account's requests, as pairs such as ("patch nodes", 200)."""
        return [(_describe(event), _get_code(event)) for event in self._read_events()]

    def list_writes(self) -> list[str]:
        """Return the writes that succeeded. A review of permissions stores nothing."""
        done = (request for request, code in self.read_requests() if 200 <= code < 300)
        writes = (request for request in done if request.split()[0] not in READS)
        return [request for request in writes if request != "create selfsubjectaccessreviews"]

    def find_forbidden(self) -> set[str]:
        """Return the requests that were answered with 403.

        A restarted API server denies everything until it has read the roles, so each denial by the
        authorizer is checked again.
        """
        denied = (event for event in self._read_events() if _get_code(event) == 403)
        return {_describe(event) for event in denied if not self._is_allowed_now(event)}

    def _is_allowed_now(self, event) -> bool:
        decision = event.get("annotations", {}).get("authorization.k8s.io/decision")
        if decision != "forbid" or "objectRef" not in event:
            return False
        ref = event["objectRef"]
        attributes = {
            key: ref.get(key, "") for key in ("resource", "subresource", "namespace", "name")
        }
        attributes |= {"verb": event["verb"], "group": ref.get("apiGroup", "")}
        spec = {
            "user": self.user,
            "groups": event["user"]["groups"],
            "resourceAttributes": attributes,
        }
        review = {
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SubjectAccessReview",
            "spec": spec,
        }
        path = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
        reply = self.plane.kubectl(
            "create", f"--raw={path}", "--filename=-", input=json.dumps(review)
        )
        return json.loads(reply.stdout)["status"]["allowed"]

    def find_unused_writes(self) -> set[str]:
        """Return the write permissions that no request has used.

        Those on `finalizers` are left out: admission checks them, so no request names them.
        """
        granted = {
            f"{verb} {resource}"
            for manifest in self.manifests
            for rule in manifest.get("rules", ())
            for resource in rule["resources"]
            for verb in set(rule["verbs"]) - READS
            if not resource.endswith("/finalizers")
        }
        return granted - set(self.list_writes())

    def expect_least_privilege(self, unused=frozenset()) -> None:
        """Nothing was forbidden, and soon every write permission but `unused` has been used."""
        # Only a change during the validation wait makes a command patch its spec.
        unused = {*unused, "patch disruptions"}
        with suppress(WaitTimeoutError):
            eventually("use of all", lambda: self.find_unused_writes() <= unused)
        assert self.find_forbidden() == set()
        assert self.find_unused_writes() - unused == set()


def _get_code(event) -> int:
    return event.get("responseStatus", {}).get("code", 0)


def _describe(event) -> str:
    ref = event.get("objectRef", {})
    resource = "/".join(filter(None, (ref.get("resource"), ref.get("subresource"))))
    return f"{event['verb']} {resource or event['requestURI']}"
