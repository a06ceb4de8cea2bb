"""kubectl scripts for discovery, schemas and authorization."""

from tests.support import ports
from tests.support.e2e.kubectl import Kubectl

FIELDS = r"^(GROUP|KIND|VERSION|FIELD|FIELDS):|^ *enum: |^ {2,}\w+\t<"
"""Matches the structural lines of ``kubectl explain``, not the descriptions."""


async def explain(k: Kubectl) -> None:
    """The fields and types of every served kind."""
    for name in EXPLAINED:
        await k(f"explain {name} --recursive", only=FIELDS)
    await k(
        """
        explain pods.spec
        explain pods.spec.containers.resources.limits
        explain pods.spec.nodeName
        explain deployments --api-version=apps/v1
        explain machines.spec.requirements
        explain provisioners.spec.limits
        """,
        only=FIELDS,
    )
    await k(
        """
        explain pods.spec.color
        explain nothings
        explain deployments --api-version=apps/v7
        explain machines.spec
        """
    )


EXPLAINED = (
    "nodes",
    "pods",
    "namespaces",
    "configmaps",
    "events.v1.",
    "events.v1.events.k8s.io",
    "persistentvolumes",
    "persistentvolumeclaims",
    "services",
    "secrets",
    "serviceaccounts",
    "resourcequotas",
    "limitranges",
    "roles",
    "rolebindings",
    "clusterroles",
    "clusterrolebindings",
    "ingresses",
    "ingressclasses",
    "networkpolicies",
    "controllerrevisions",
    "deployments",
    "replicasets",
    "statefulsets",
    "daemonsets",
    "jobs",
    "poddisruptionbudgets",
    "priorityclasses",
    "storageclasses",
    "csinodes",
    "runtimeclasses",
    "validatingadmissionpolicies",
    "validatingadmissionpolicybindings",
    "validatingwebhookconfigurations",
    "volumeattachments",
    "leases",
    "customresourcedefinitions",
    "machines",
    "provisioners",
    "disruptions",
    "awsnodetemplates",
)


async def api_resources(k: Kubectl) -> None:
    """Every served kind is also served by a real cluster."""
    await k("api-resources -o=wide", is_subset=True, exclude="sim.unmoor.dev")
    await k("api-resources -o=name", is_subset=True, exclude="sim.unmoor.dev")
    await k(
        "api-resources --namespaced=false --verbs=list,watch --no-headers",
        is_subset=True,
        exclude="sim.unmoor.dev",
    )
    await k("api-resources --categories=all --sort-by=kind", is_subset=True)
    await k(
        """
        api-resources --api-group=policy
        api-resources --api-group=karpenter.sh -o=wide
        api-resources --api-group=nothing
        """
    )


async def api_versions(k: Kubectl) -> None:
    """Every served API version is also served by a real cluster."""
    await k("api-versions", is_subset=True, exclude="sim.unmoor.dev")


async def cluster_queries(k: Kubectl) -> None:
    """auth, version, cluster-info and top."""
    await k(
        """
        auth can-i create pods
        auth can-i delete nodes --quiet
        auth can-i list nodes --subresource=status
        auth can-i fly rockets
        auth can-i get /readyz
        auth whoami -o=jsonpath={.status.userInfo.groups}
        version
        version --client
        cluster-info
        top nodes
        top pods
        """
    )
    await k("auth can-i --list", is_subset=True, unordered=True)
    await k("version -o=json", only='"(major|minor|gitVersion|gitTreeState)"')
    for kind in ("pod", "nodes", "deploy", "machine", "disrupt", "pdb", "events"):
        await k(f"get {kind} nonexistent --ignore-not-found")


async def proxy(k: Kubectl) -> None:
    """A request through ``kubectl proxy``."""
    port = ports.free()
    await k.run("create configmap behind")

    async def get_via_proxy() -> None:
        result = await k.run(f"get cm behind -o=name --server=http://127.0.0.1:{port}")
        assert result.out == "configmap/behind\n", result

    await k.follow(f"proxy --port={port}", lines=1, after=1, action=get_via_proxy)
