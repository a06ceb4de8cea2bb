"""kubectl scripts that operate on nodes and workloads."""

from tests.support.e2e.kubectl import Kubectl
from tests.support.e2e.kubectl_scripts import objects
from tests.support.e2e.kubectl_scripts.objects import create_ready_nodes, to_documents, workload

IMAGES = "-o=jsonpath={.spec.template.spec.containers[*].image}"


async def taint(k: Kubectl) -> None:
    """Add, replace and remove taints, on one node and on several."""
    await create_ready_nodes(k, "node-taint", "node-other")
    await k(
        """
        taint node node-taint team=a:NoSchedule
        taint node node-taint team=a:NoSchedule
        taint node node-taint team=b:NoSchedule --overwrite
        taint node node-taint team=b:Whenever
        taint node node-taint team=c:PreferNoSchedule bare:NoSchedule
        get node node-taint -o=jsonpath={.spec.taints}
        taint node node-taint team:NoSchedule-
        taint node node-taint team-
        taint node node-taint team-
        taint node node-taint late=yes:NoExecute --dry-run=server
        taint nodes -l sim.unmoor.dev/hollow=true some=yes:NoSchedule
        taint nodes --all some-
        taint node nonexistent a=b:NoSchedule
        get node node-taint -o=jsonpath={.spec.taints}
        """
    )


async def cordon(k: Kubectl) -> None:
    """Cordon and uncordon, including repeats."""
    await create_ready_nodes(k, "node-cordon", "node-other")
    await k(
        """
        cordon node-cordon --dry-run=server
        cordon node-cordon
        cordon node-cordon
        get nodes --no-headers
        get nodes --field-selector=spec.unschedulable=true -o=name
        uncordon node-cordon
        uncordon node-cordon
        cordon -l sim.unmoor.dev/hollow=true
        uncordon node-cordon node-other
        cordon nonexistent
        cordon
        label node node-cordon node-role.kubernetes.io/worker=
        get nodes
        get node node-cordon -o=custom-columns=ROLE:.metadata.labels
        delete node node-cordon node-other
        get nodes
        """
    )


async def drain(k: Kubectl) -> None:
    """Drain errors, dry runs and the pods that remain."""
    await create_ready_nodes(k, "node-drain", "node-other")
    scratch = {"volumes": [{"name": "scratch", "emptyDir": {}}]}
    manifests = (
        workload("DaemonSet", "agent"),
        workload("Deployment", "web", replicas=2),
        objects.fast_pod("lonely"),
        objects.fast_pod("writer", **scratch),
        objects.fast_pod("other"),
    )
    await k("cordon node-other")
    await k("create -f -", stdin=to_documents(*manifests))
    await objects.wait_for_count(k, "deployment web", "availableReplicas", 2)
    await objects.wait_for_count(k, "ds agent", "numberReady", 2)
    await k("wait pod/lonely pod/writer pod/other --for=condition=Ready --timeout=20s")
    await k("label pod other app=other --overwrite")
    await k("uncordon node-other")
    await k("drain nonexistent")
    await k("drain node-drain", unordered=True)
    await k("uncordon node-drain")
    await k("drain node-drain --ignore-daemonsets", unordered=True)
    await k("drain node-drain --ignore-daemonsets --force", unordered=True)
    drain_all = "drain node-drain --ignore-daemonsets --force --delete-emptydir-data"
    await k(f"{drain_all} --dry-run=server", unordered=True)
    await k(f"{drain_all} --dry-run=client", unordered=True)
    await k("get pods --field-selector=spec.nodeName=node-drain -o=name", unordered=True)
    await k("drain node-drain --ignore-daemonsets --force --pod-selector=app=other", unordered=True)
    await k("create pdb web --selector=app=web --min-available=2")
    await objects.wait_for_count(k, "pdb web", "currentHealthy", 2)
    await k(f"{drain_all} --pod-selector=app=web --timeout=2s", unordered=True)
    await k("delete pdb web")
    await k(drain_all, unordered=True)
    await k("get pods --field-selector=spec.nodeName=node-drain -o=wide")
    await k(drain_all, unordered=True)
    await objects.wait_for_count(k, "deployment web", "availableReplicas", 2)
    await k("create pdb web --selector=app=web --min-available=2")
    await objects.wait_for_count(k, "pdb web", "currentHealthy", 2)
    await k("uncordon node-drain")
    await k(
        "drain node-other --ignore-daemonsets --disable-eviction --grace-period=1", unordered=True
    )
    await k("get nodes")


async def scale(k: Kubectl) -> None:
    """Scale up, down, conditionally and in bulk, and kinds that cannot be scaled."""
    manifests = (
        workload("Deployment", "web", replicas=0),
        workload("StatefulSet", "db", replicas=0, serviceName="db"),
        workload("ReplicaSet", "set", replicas=0),
        workload("DaemonSet", "agent"),
    )
    await create_ready_nodes(k, "node-scale")
    await k("create -f -", stdin=to_documents(*manifests))
    await k(
        """
        scale deployment web --replicas=2
        scale deployment web --replicas=2 --current-replicas=7
        scale deployment web --replicas=1 --current-replicas=2
        scale sts/db rs/set --replicas=1
        scale sts db --replicas=2 --dry-run=server
        scale rs -l app=set --replicas=0
        scale deployment --all --replicas=1
        scale deployment web --replicas=-1
        scale deployment nonexistent --replicas=1
        scale ds agent --replicas=1
        scale node node-scale --replicas=1
        """
    )
    await objects.wait_for_count(k, "deployment web", "availableReplicas", 1)
    await objects.wait_for_count(k, "sts db", "availableReplicas", 1)
    await k("get deployment,rs,sts")
    await k("scale sts db --replicas=0")
    await k.run("wait --for=delete pod/db-0 --timeout=20s")
    await k("get pods -l app=db")


async def rollout(k: Kubectl) -> None:
    """A Deployment's history: new revisions, undo and an unknown revision."""
    await create_ready_nodes(k, "node-rollout")
    await k("create -f -", stdin=to_documents(workload("Deployment", "web", replicas=2)))
    await _wait_for_rollout(k, "deployment/web")
    await k(
        """
        get deployment web -o=wide
        get rs -o=wide
        get pods -l app=web
        rollout status deployment/web
        rollout history deployment/web
        set image deployment/web main=img:2
        """
    )
    await _wait_for_rollout(k, "deployment/web")
    await k("annotate deployment web kubernetes.io/change-cause='the second image'")
    await k.wait_for_output("the second image", "rollout history deployment/web")
    await k(
        """
        rollout history deployment/web
        rollout history deployment/web --revision=2
        rollout history deployment/web --revision=7
        rollout undo deployment/web --dry-run=server
        rollout undo deployment/web
        """
    )
    await _wait_for_rollout(k, "deployment/web")
    await k(
        f"""
        get deployment web {IMAGES}
        rollout history deployment/web
        rollout undo deployment/web --to-revision=77
        rollout undo deployment/web --to-revision=2
        """
    )
    await _wait_for_rollout(k, "deployment/web")
    await k(
        f"""
        get deployment web {IMAGES}
        rollout status deployment/web --revision=1
        rollout restart deployment/web
        """
    )
    await _wait_for_rollout(k, "deployment/web")
    await k("rollout status deployment/nonexistent")
    await k("create configmap a")
    await k("rollout history cm/a")


async def rollout_pause(k: Kubectl) -> None:
    """Pause and resume a rollout."""
    await create_ready_nodes(k, "node-pause")
    await k("create -f -", stdin=to_documents(workload("Deployment", "web", replicas=2)))
    await _wait_for_rollout(k, "deployment/web")
    await k("set image deployment/web main=img:2")
    await _wait_for_rollout(k, "deployment/web")
    await k(
        """
        wait --for=condition=Available deployment/web --timeout=20s
        wait --for=jsonpath={.spec.replicas}=2 deployment/web --timeout=20s
        rollout pause deployment/web
        rollout pause deployment/web
        rollout undo deployment/web
        rollout restart deployment/web
        set image deployment/web main=img:3
        get pods -l app=web -o=jsonpath={.items[*].spec.containers[*].image}
        rollout resume deployment/web
        rollout resume deployment/web
        """
    )
    await _wait_for_rollout(k, "deployment/web")
    await k("get pods -l app=web -o=jsonpath={.items[*].spec.containers[*].image}")


async def rollout_of_sets(k: Kubectl) -> None:
    """Rollouts of StatefulSets and DaemonSets, which use ControllerRevisions."""
    await create_ready_nodes(k, "node-sets")
    manifests = (
        workload("StatefulSet", "db", replicas=2, serviceName="db"),
        workload("DaemonSet", "agent"),
    )
    await k("create -f -", stdin=to_documents(*manifests))
    for resource in ("statefulset/db", "daemonset/agent"):
        await _wait_for_rollout(k, resource)
        await k(f"rollout history {resource}")
        await k(f"set image {resource} main=img:2")
        await _wait_for_rollout(k, resource)
        await k(
            f"""
            rollout status {resource}
            get {resource} {IMAGES}
            rollout history {resource}
            rollout history {resource} --revision=2
            rollout undo {resource} --dry-run=server
            rollout undo {resource}
            """
        )
        await _wait_for_rollout(k, resource)
        await k(
            f"""
            get {resource} {IMAGES}
            rollout history {resource}
            rollout undo {resource}
            """
        )
        await _wait_for_rollout(k, resource)
        await k(
            f"""
            rollout undo {resource} --to-revision=77
            rollout undo {resource} --to-revision=4
            rollout pause {resource}
            rollout restart {resource}
            """
        )
        await _wait_for_rollout(k, resource)
        await k(f"rollout history {resource}")
    await k("get pods -o=jsonpath={.items[*].spec.containers[*].image}")
    await k("get controllerrevisions -l app=db --sort-by=.revision", only="^NAME|^db")


async def set_(k: Kubectl) -> None:
    """Set images, resources and environment variables on every kind with a pod template."""
    manifests = (
        workload("Deployment", "web", replicas=0),
        workload("StatefulSet", "db", replicas=0, serviceName="db"),
        workload("DaemonSet", "agent"),
    )
    spec = "-o=jsonpath={.spec.template.spec.containers}"
    await k("create -f -", stdin=to_documents(*manifests))
    await k("create configmap settings --from-literal=k=v")
    await k(
        f"""
        set image deployment/web main=img:2
        set image deployment/web main=img:2
        set image deployment/web nonexistent=img:2
        set image sts/db ds/agent *=img:3 --dry-run=server
        set image deployment,sts,ds --all main=img:4
        set resources deployment/web --requests=cpu=10m,memory=1Mi --limits=memory=2Mi
        set resources deployment/web --requests=cpu=lots
        set env deployment/web A=b C=d
        set env deployment/web C- --overwrite
        set env deployment/web --from=configmap/settings --prefix=S_
        set env deployment/web --list
        set env deployment/web --list --resolve
        set serviceaccount deployment/web robot
        get deployment web {spec}
        get deployment web -o=jsonpath={{.spec.template.spec.serviceAccountName}}
        """
    )


async def _wait_for_rollout(k: Kubectl, resource: str) -> None:
    """Wait until the rollout is complete and the old pods are gone."""
    result = await k.run(f"rollout status {resource} --timeout=25s")
    assert result.code == 0, result
    await k.wait_for_output("[]", "get pods -o=jsonpath=[{.items[*].metadata.deletionTimestamp}]")
