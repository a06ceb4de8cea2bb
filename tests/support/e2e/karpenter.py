"""Real Karpenter with its kwok provider, on the real control plane.

The provider creates a Node for each NodeClaim, and ``unmoor sim nodes`` acts as the kubelet of
these nodes. Karpenter's instance types and prices are generated from unmoor's catalog.

Karpenter has flags for its metrics and health ports but none for their address, so these two ports
are open on every interface while it runs. Everything else is on loopback.
"""

import json
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

from msgspec.structs import replace

from tests.support import ports
from tests.support.controlplane import GO_GC_ENV, MODULES, ControlPlane, binaries_or_skip
from tests.support.e2e.account import audited_plane
from tests.support.e2e.deployment import UNMOOR
from tests.support.real_time import TIMEOUT_S, eventually
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.model import names, resources
from unmoor.model.crds.definitions import all_crds
from unmoor.model.moment import rfc3339_micro
from unmoor.sim.environment import SimDelays
from unmoor.sim.node.instances import InstanceDelays
from unmoor.sim.node.kubelet import HOLLOW_LABEL, KubeletDelays

BUILD = MODULES / "karpenter" / "build.sh"
NAMESPACE = "kube-system"
HASH = "karpenter.sh/nodepool-hash"
LEASE = "karpenter-leader-election"
NO_LEADER_ELECTION = "--disable-leader-election"
KWOK_DELAYS = SimDelays(
    kubelet=KubeletDelays(boot_s=(1, 1)),
    machine=InstanceDelays(launch_s=(1, 1), shut_down_s=(0, 0)),
)
"""The kwok provider creates and removes a node within seconds, and a benchmark's kubelets then take
their usual time to make it ready.
"""
FAST_KWOK_DELAYS = replace(KWOK_DELAYS, kubelet=replace(KWOK_DELAYS.kubelet, ready_s=(1, 1)))
"""The kubelets of ``karpenter_cluster`` run faster, and make a node ready in about a second."""
TYPES = tuple(
    f"{family}.{size}"
    for family in ("c6a", "m5", "r6a")
    for size in ("large", "xlarge", "2xlarge", "4xlarge")
)
"""Restrict a NodePool to these types, or unmoor may choose one that Karpenter does not know."""
NODE_CLASS = {"group": "karpenter.kwok.sh", "kind": "KWOKNodeClass", "name": "default"}
KWOK_OVERHEAD = {resources.CPU: 100, resources.MEMORY: 10 * 2**20}
"""What the kwok provider subtracts from a type's resources to get its allocatable."""
POLL_S = 0.5
"""Each probe starts kubectl, which would otherwise take the CPU from the cluster."""


def get_pinned_version() -> str:
    """Return the version of Karpenter that the tests run, such as "1.16.0"."""
    directory = subprocess.check_output([BUILD, "--where"], text=True).strip()
    return directory.rpartition("/karpenter-v")[2].rpartition("-")[0]


def requirement(key, *values):
    return {"key": key, "operator": "In", "values": list(values)}


def instance_types(type_names, catalog):
    """Return the content of Karpenter's instance types file, with the catalog's allocatable."""
    return [
        {
            "name": kind.name,
            "architecture": kind.arch,
            "operatingSystems": ["linux"],
            "resources": resources.render(
                {name: v + KWOK_OVERHEAD.get(name, 0) for name, v in kind.allocatable.items()}
            ),
            "offerings": [
                {
                    "Price": offering.price_usd_per_h,
                    "Available": True,
                    # Without this, Karpenter 1.16 launches an offering for Pending pods, but
                    # never as a cheaper replacement.
                    "Compatible": True,
                    "Requirements": [
                        requirement(names.CAPACITY_TYPE, offering.capacity_type),
                        requirement(names.ZONE, offering.zone),
                    ],
                }
                for offering in kind.offerings
            ],
        }
        for kind in catalog
        if kind.name in type_names
    ]


def node_pool(name, *, types=TYPES, disruption=None, **spec):
    """An on-demand NodePool whose nodes get a hollow kubelet. ``spec`` extends its spec."""
    template = {
        "metadata": {"labels": {HOLLOW_LABEL: names.TRUE}},
        "spec": {
            "nodeClassRef": NODE_CLASS,
            "expireAfter": "Never",
            "requirements": [
                requirement(names.INSTANCE_TYPE, *types),
                requirement(names.CAPACITY_TYPE, names.ON_DEMAND),
            ],
        },
    }
    spec |= {"disruption": {"consolidateAfter": "0s", **disruption}} if disruption else {}
    return {
        "apiVersion": "karpenter.sh/v1",
        "kind": "NodePool",
        "metadata": {"name": name},
        "spec": {"template": template, **spec},
    }


def node_claim(name, pool, instance_type="m5.large", **annotations):
    """A NodeClaim with everything that Karpenter needs to treat it as one of the pool's own."""
    meta, template = pool["metadata"], pool["spec"]["template"]
    owner = {"apiVersion": pool["apiVersion"], "kind": "NodePool", "blockOwnerDeletion": True}
    requirements = [
        requirement(names.INSTANCE_TYPE, instance_type),
        requirement(names.CAPACITY_TYPE, names.ON_DEMAND),
    ]
    return {
        "apiVersion": pool["apiVersion"],
        "kind": "NodeClaim",
        "metadata": {
            "name": name,
            "labels": {**template["metadata"]["labels"], names.NODE_POOL: meta["name"]},
            "annotations": {k: meta["annotations"][k] for k in (HASH, f"{HASH}-version")}
            | annotations,
            "ownerReferences": [{**owner, "name": meta["name"], "uid": meta["uid"]}],
        },
        "spec": {**template["spec"], "requirements": requirements},
    }


def deployment(name, *, pool, replicas=1, cpu="1", **pod_spec):
    """A Deployment in the default namespace whose pods run only on the nodes of ``pool``."""
    container = {"name": "main", "image": "none", "resources": {"requests": {"cpu": cpu}}}
    pod = {"containers": [container], "nodeSelector": {names.NODE_POOL: pool}, **pod_spec}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": pod},
        },
    }


def conditions(obj):
    """Map the type of each of an object's conditions to its status."""
    return {c["type"]: c["status"] for c in obj.get("status", {}).get("conditions", ())}


class Karpenter:
    """The Karpenter process of a control plane, and queries for the objects that it manages."""

    build_args = ()
    publishes_prices = False

    def __init__(self, plane: ControlPlane, args: Sequence[str] = ()) -> None:
        self.plane = plane
        self.directory = binaries_or_skip(BUILD, "Karpenter", *self.build_args)
        self.log_file = plane.directory / "karpenter.log"
        self.types_file = plane.directory / "karpenter-instance-types.json"
        self.metrics_port, self.health_port = ports.free(), ports.free()
        self.args = list(args)
        self.catalog = ec2_types()
        """The source of the prices that ``install`` gives to Karpenter."""
        self.process = None

    def install(self, type_names=TYPES) -> None:
        """Install Karpenter's CRDs, the node class, and those of unmoor's CRDs that are its own."""
        self.types_file.write_text(json.dumps(instance_types(type_names, self.catalog)))
        if self.plane.get("crds")["items"]:  # The database is a copy.
            return
        self._install_crds()
        kind = {"apiVersion": f"{NODE_CLASS['group']}/v1alpha1", "kind": NODE_CLASS["kind"]}
        self.plane.create({**kind, "metadata": {"name": NODE_CLASS["name"]}})

    def _install_crds(self) -> None:
        self.plane.kubectl("create", f"--filename={self.directory / 'crds'}")
        self.plane.create(*(c for c in all_crds() if c["spec"]["group"].endswith("unmoor.dev")))
        self.plane.wait_for_crds()

    def _spawn(self, command, **env):
        types = f"--instance-types-file-path={self.types_file}"
        return self.plane.spawn([*command, types], self.log_file, **env)

    def start(self) -> None:
        """Start Karpenter and wait until it leads. After ``stop``, that takes 15 s."""
        previous = self.leader()
        command = [
            self.directory / "karpenter",
            f"--leader-election-namespace={NAMESPACE}",
            f"--metrics-port={self.metrics_port}",
            f"--health-probe-port={self.health_port}",
            *self.args,
        ]
        self.process = self._spawn(command, KUBECONFIG=str(self.plane.kubeconfig), **GO_GC_ENV)

        def leads() -> bool:
            assert self.process.poll() is None, self.log_file.read_text()[-2000:]
            return self.leader() not in {"", previous}

        if NO_LEADER_ELECTION not in self.args:
            self.until("Karpenter that leads", leads)

    def stop(self) -> None:
        """Kill Karpenter. Its Lease is left to expire, as both providers leave it on SIGTERM."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def shut_down(self, *, ago_s: float = 0.0) -> None:
        """Stop Karpenter and clear its Lease, so that a test need not wait for the expiry."""
        self.stop()
        released_at = rfc3339_micro(datetime.now(UTC) - timedelta(seconds=ago_s))  # noqa: TID251
        spec = {"holderIdentity": "", "leaseDurationSeconds": 1, "renewTime": released_at}
        patch = ("--type=merge", f"--patch={json.dumps({'spec': spec})}")
        self.plane.kubectl("patch", "lease", LEASE, f"--namespace={NAMESPACE}", *patch)

    def restart(self) -> None:
        self.stop()
        self.start()

    def pause(self) -> None:
        """Freeze Karpenter. If its Lease expires meanwhile, it may exit after ``resume``."""
        self.process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    def leader(self) -> str:
        """Return the holder of Karpenter's Lease, or ""."""
        query = (f"--namespace={NAMESPACE}", "--output=jsonpath={.spec.holderIdentity}")
        return self.plane.kubectl("get", "lease", LEASE, "--ignore-not-found", *query).stdout

    def claims(self, pool):
        return self.plane.get("nodeclaims", f"--selector={names.NODE_POOL}={pool}")["items"]

    def create_pool(self, pool):
        """Create a NodePool, and return it once it is Ready and has Karpenter's hash."""
        self.plane.create(pool)

        def ready_pool():
            stored = self.plane.get("nodepool", pool["metadata"]["name"])
            has_hash = HASH in stored["metadata"].get("annotations", {})
            return has_hash and conditions(stored).get("Ready") == "True" and stored

        return self.until("ready NodePool", ready_pool)

    def until(self, what: str, probe):
        return eventually(what, probe, poll_s=POLL_S)

    def wait(self, *args) -> None:
        """Run ``kubectl wait``, which watches and so costs less CPU time than polling."""
        self.plane.kubectl("wait", *args, f"--timeout={TIMEOUT_S}s", timeout_s=2 * TIMEOUT_S)

    def deploy(self, workload) -> None:
        """Create a workload, and wait until its pods are ready and all NodeClaims initialized."""
        self.plane.create(workload)
        ready = f"--for=jsonpath={{.status.readyReplicas}}={workload['spec']['replicas']}"
        self.wait(workload["kind"], workload["metadata"]["name"], ready)
        pool = workload["spec"]["template"]["spec"]["nodeSelector"][names.NODE_POOL]
        self.wait_until_initialized(pool)

    def wait_until_initialized(self, pool) -> None:
        """Pods can run on a node before Karpenter has initialized it."""
        self.wait("nodeclaims", f"--selector={names.NODE_POOL}={pool}", "--for=condition=Ready")

    def delete_workloads_and_pools(self) -> None:
        """Remove what earlier tests left, and wait until its nodes are gone."""
        workloads = "deployments,replicasets,jobs,pods"
        self.plane.kubectl("delete", workloads, "--all", "--force", "--grace-period=0")
        self.plane.kubectl("delete", "nodepools,nodeclaims,disruptions", "--all")

    def describe(self) -> str:
        """Return the state of the cluster and the end of its logs, for the report of a failure."""
        queries = (
            ("nodeclaims,disruptions,pods,pdb", "--output=wide"),
            ("nodes", "--output=custom-columns=NODE:.metadata.name,TAINTS:.spec.taints[*].key"),
            ("events", "--field-selector=type=Warning"),
        )
        results = (self.plane.kubectl("get", "--all-namespaces", *q, check=False) for q in queries)
        parts = [result.stdout + result.stderr for result in results]
        logs = (self.plane.directory / f"{n}.log" for n in ("kubelets", "karpenter", "beside"))
        parts += (f"The end of {log}:\n{log.read_text()[-4000:]}" for log in logs if log.exists())
        return "\n".join(parts)


def build_plane(directory, *, has_node_lifecycle=False, feature_gates=()) -> ControlPlane:
    """Leave out the controllers that act on an outdated state of a new node.

    A kwok node runs pods a second after its creation, which kube-controller-manager's caches may
    lag behind. Taint eviction then deletes the pods because of karpenter.sh/unregistered, and the
    node lifecycle controller marks them as not ready, or taints a node that is initialized.
    """
    controllers, apiserver_args = "--controllers=*,-taint-eviction-controller", ()
    if not has_node_lifecycle:
        controllers += ",-node-lifecycle-controller"
        # Nothing would remove the not-ready taint that this plugin gives to each new node.
        apiserver_args = ("--disable-admission-plugins=TaintNodesByCondition",)
    gates = [f"--feature-gates={gate}=true" for gate in feature_gates]
    return audited_plane(
        directory, apiserver_args=[*apiserver_args, *gates], manager_args=[controllers, *gates]
    )


@contextmanager
def karpenter_cluster(
    directory, *, args=(), type_names=TYPES, speed=10, database=None, **plane_options
) -> Iterator[Karpenter]:
    """Run a control plane, hollow kubelets and Karpenter.

    ``args`` are flags for Karpenter, and ``database`` is the data of an earlier cluster's etcd.
    ``plane_options`` are those of ``build_plane``.
    """
    plane = build_plane(directory, **plane_options)
    karpenter = Karpenter(plane, args)
    if database:
        shutil.copytree(database, directory / "etcd")
    with plane:
        karpenter.install(type_names)
        command = [UNMOOR, "sim", "nodes", f"--kubeconfig={plane.kubeconfig}", f"--speed={speed}"]
        kubelets = plane.spawn(command, directory / "kubelets.log")
        try:
            karpenter.start()
            plane.wait_for_service_account()
            yield karpenter
        finally:
            karpenter.stop()
            kubelets.kill()
            kubelets.wait()
