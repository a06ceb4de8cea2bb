"""A fleet as Karpenter launches it, on the fake AWS account and the embedded API server."""

from tests.support.aws.account import CLUSTER, IMAGE_PARAMETERS, SELECTOR, Account
from tests.support.model import v1_manifests
from tests.support.scenarios import objects
from unmoor.cloud.aws import tags
from unmoor.model import names
from unmoor.model.kinds import NODE_CLAIMS, NODE_CLASSES, NODE_POOLS, NODES
from unmoor.model.moment import rfc3339
from unmoor.sim.node.kubelet import HOLLOW_LABEL

ZONE, PROFILE = "us-east-1a", "shop_1234567890"
POOL, CLASS = NODE_POOLS.ref("default"), NODE_CLASSES.ref("default")
POOL_HASHES = {names.KARPENTER_POOL_HASH: "11", f"{names.KARPENTER_POOL_HASH}-version": "v3"}
CLASS_HASHES = {names.KARPENTER_CLASS_HASH: "22", f"{names.KARPENTER_CLASS_HASH}-version": "v5"}
OWNERS = {names.NODE_POOL: "default", "karpenter.k8s.aws/ec2nodeclass": "default"}
TAGS = OWNERS | {f"kubernetes.io/cluster/{CLUSTER}": "owned", names.EKS_CLUSTER_TAG: CLUSTER}
RUNNING = ("Launched", "Registered", "Initialized", "Ready", "ConsistentStateFound")
SIZE = {"cpu": "8", "memory": "30Gi", "pods": "58"}


class Fleet:
    """The instances and objects that Karpenter leaves, with its tags, hashes and finalizers."""

    def __init__(self, aws, cluster, **settings):
        self.aws, self.cluster, self.server = aws, cluster, cluster.server
        self.account, self.ids = Account(aws), {}
        self.image = self.account.images[IMAGE_PARAMETERS["x86_64"][1]]
        self.account.add_role("node", PROFILE)
        self.server.create(*objects.namespace("karpenter"))
        self.server.create(*objects.settings("karpenter", aws__clusterName=CLUSTER, **settings))
        terms = [{"tags": SELECTOR}]
        node_class = v1_manifests.ec2_node_class(
            subnetSelectorTerms=terms, securityGroupSelectorTerms=terms
        )
        node_class["metadata"] |= {
            "annotations": CLASS_HASHES,
            "finalizers": [names.NODE_CLASS_FINALIZER],
        }
        arch = {"key": names.ARCH, "operator": "In", "values": ["amd64"]}
        self.server.create(CLASS, node_class)
        self._set_status(
            CLASS,
            ("AMIsReady", "CapacityReservationsReady", "Ready"),
            subnets=[{"id": self.account.subnets[ZONE], "zone": ZONE}],
            securityGroups=[{"id": self.account.group}],
            amis=[{"id": self.image, "requirements": [arch]}],
            instanceProfile=PROFILE,
        )
        pool = v1_manifests.node_pool(
            template={"spec": v1_manifests.node_claim(requirements=[arch])["spec"]},
            disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "0"}]},
        )
        pool["metadata"]["annotations"] = POOL_HASHES
        self.server.create(POOL, pool)
        self._pool = self._set_status(POOL, ("NodeRegistrationHealthy", "Ready"))

    def _set_status(self, ref, conditions, **status):
        """Set the status and its true conditions, and return an owner reference to the object."""
        now = rfc3339(self.cluster.clock.now().wall.replace(microsecond=0))
        fields = {"status": "True", "message": "", "lastTransitionTime": now}
        status["conditions"] = [{"type": kind, "reason": kind, **fields} for kind in conditions]
        self.server.patch(ref, {"status": status}, subresource="status")
        body = self.server.get(ref)
        owner = {key: body[key] for key in ("apiVersion", "kind")}
        return owner | {"name": ref.name, "uid": body["metadata"]["uid"]}

    def launch(self, name, instance_type="m5.2xlarge"):
        own = TAGS | {"karpenter.sh/nodeclaim": name}
        [instance] = self.aws.boto("ec2").run_instances(
            ImageId=self.image,
            InstanceType=instance_type,
            MinCount=1,
            MaxCount=1,
            SubnetId=self.account.subnets[ZONE],
            SecurityGroupIds=[self.account.group],
            TagSpecifications=tags.specifications(["instance"], own),
        )["Instances"]
        self.ids[name] = instance["InstanceId"]
        return f"aws:///{ZONE}/{instance['InstanceId']}"

    def add_node(self, name, *, hashes=POOL_HASHES, **options):
        """Create a NodeClaim and register it with these options."""
        meta = {"name": name, "annotations": hashes, "ownerReferences": [self._pool]}
        self.server.create(NODE_CLAIMS.ref(name), v1_manifests.node_claim() | {"metadata": meta})
        self.register(name, **options)

    def register(self, name, instance_type="m5.2xlarge", *, conditions=(), is_registered=True):
        """Launch the instance of a NodeClaim, and create its node."""
        ref, spec = NODE_CLAIMS.ref(name), {"providerID": self.launch(name, instance_type)}
        labels = OWNERS | {names.INSTANCE_TYPE: instance_type, names.ZONE: ZONE}
        labels |= {names.ARCH: "amd64", names.OS: "linux", names.CAPACITY_TYPE: names.ON_DEMAND}
        meta = {"labels": labels, "finalizers": [names.TERMINATION_FINALIZER]}
        self.server.patch(ref, {"metadata": meta | {"annotations": CLASS_HASHES}})
        sizes = {"capacity": SIZE, "allocatable": SIZE}
        status = spec | sizes | ({"nodeName": name} if is_registered else {})
        reached = (*RUNNING, *conditions) if is_registered else RUNNING[:1]
        owner = self._set_status(ref, reached, imageID=self.image, **status)
        labels = labels | {HOLLOW_LABEL: "true", names.HOSTNAME: name}
        if is_registered:
            meta |= {"labels": labels | names.LIFECYCLE_LABELS, "ownerReferences": [owner]}
            meta["annotations"] = self.server.get(ref)["metadata"]["annotations"]
        else:
            meta = {"labels": labels}
            spec["taints"] = [{"key": "karpenter.sh/unregistered", "effect": "NoExecute"}]
        node = {"metadata": meta | {"name": name}, "spec": spec, "status": sizes}
        self.server.create(NODES.ref(name), node)

    def deploy(self, name, cpu="1"):
        container = {"name": "main", "image": "app", "resources": {"requests": {"cpu": cpu}}}
        pod = {"nodeSelector": {}, "containers": [container]}
        self.server.create(*objects.deployment(name, namespace="default", replicas=1, **pod))

    def take_over(self):
        for name in self.names(NODE_CLAIMS):
            body = {"metadata": {"annotations": {names.MANAGED_BY: CLUSTER}}}
            self.server.patch(NODE_CLAIMS.ref(name), body)

    def names(self, resource):
        return {item["metadata"]["name"] for item in self.server.list(resource).items}

    def claims_with(self, condition):
        return {
            claim["metadata"]["name"]: found["reason"]
            for claim in self.server.list(NODE_CLAIMS).items
            for found in claim.get("status", {}).get("conditions", ())
            if (found["type"], found["status"]) == (condition, "True")
        }

    def live(self):
        instances = self.account.live_instances()
        return {name for name, instance_id in self.ids.items() if instance_id in instances}
