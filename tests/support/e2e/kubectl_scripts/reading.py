"""kubectl scripts that read objects."""

from tests.support.e2e.kubectl import Kubectl
from tests.support.e2e.kubectl_scripts import objects
from tests.support.e2e.kubectl_scripts.objects import config_map, manifest, to_documents

WITHOUT_ROOT_CA = "--field-selector=metadata.name!=kube-root-ca.crt"


async def get(k: Kubectl) -> None:
    """Every output format and selector."""
    k.write("value.jsonpath", "{.data.k}")
    k.write("value.template", "{{.data.k}}")
    k.write("columns.txt", "NAME          K\nmetadata.name data.k")
    await k("create configmap a --from-literal=k=v --from-literal=l=w")
    await k("create -f -", stdin=to_documents(config_map("b", k="1"), config_map("c", k="2")))
    await k(
        """
        get configmap a b
        get configmap a -o=wide
        get configmap a -o=name
        get configmap a -o=yaml
        get configmap a -o=json
        get configmap a -o=kyaml
        get configmap a -o=yaml --show-managed-fields
        get configmap a -o=jsonpath={.data.k}
        get configmap a -o=jsonpath-as-json={.data}
        get configmap a -o=jsonpath-file=value.jsonpath
        get configmap a -o=go-template={{.data.l}}
        get configmap a -o=go-template-file=value.template
        get configmap a -o=custom-columns=NAME:.metadata.name,K:.data.k
        get configmap a -o=custom-columns-file=columns.txt
        get configmap a -o=nonsense
        get configmap a --show-kind
        get configmap a --server-print=false
        get configmap a --no-headers
        get cm -l tier=web --show-labels
        get cm -l 'tier in (web,db)' -L tier --no-headers
        get cm -l 'tier!=web' --field-selector=metadata.name=a
        get cm -l 'tier=web,!nothing' -o=name
        get cm --field-selector=metadata.name=b
        get cm --field-selector=data.k=1
        get cm -A -l tier=web --field-selector=metadata.namespace=get --sort-by=.data.k
        get cm -l tier=web --sort-by='{.metadata.name}' -o=name
        get cm -l tier=web --chunk-size=1
        get cm -l tier=web -o=yaml
        get cm nonexistent
        get cm nonexistent --ignore-not-found
        get cm/a cm/b
        get cm/a nothings/b
        get nothings
        get --raw /api/v1/namespaces/get/configmaps/nonexistent
        get --raw /api/v1/nodes/nonexistent
        get --raw /livez
        get --raw /readyz
        get --raw /nowhere
        get services
        """
    )
    await k("get -f -", stdin=to_documents(config_map("a"), config_map("b")))


async def get_watch(k: Kubectl) -> None:
    """Watch a collection and a single object, as a table and as JSON."""
    await k("create configmap a --from-literal=k=v")

    async def change() -> None:
        await k.run("label cm a seen=yes")
        await k.run("create configmap b --from-literal=k=v")
        await k.run("delete cm a")

    await k.follow(f"get cm {WITHOUT_ROOT_CA} -w --output-watch-events", lines=5, action=change)
    await k.run("create configmap a")
    await k.follow("get cm a -w --show-labels", lines=4, action=change)

    async def touch() -> None:
        await k.run("label cm b seen=again")

    seen = """-o=jsonpath='{.metadata.name} {.metadata.labels.seen}{"\\n"}'"""
    await k.follow(f"get cm b -w {seen}", lines=2, after=1, action=touch)


async def get_workloads(k: Kubectl) -> None:
    """Full nodes, workloads and pods, as the server and controllers complete them."""
    await objects.create_ready_nodes(k, "node-whole")
    await k("annotate node node-whole a.example/first=yes")
    manifests = (
        objects.fast_pod("one"),
        objects.workload("Deployment", "web", replicas=1),
        objects.workload("StatefulSet", "db", replicas=1, serviceName="db"),
        objects.workload("DaemonSet", "agent"),
        objects.pdb("web", minAvailable=1),
        objects.job("sum", 0.1),
    )
    await k("create -f -", stdin=to_documents(*manifests))
    await _wait_for_workloads(k, web=1)
    for resource in ("node node-whole", "pod one", "deployment web", "rs", "sts db", "ds agent"):
        await k(f"get {resource} -o=yaml")
    await k(
        """
        get pdb web -o=yaml
        get job sum -o=yaml
        get pods -l app=web -o=yaml
        get pods -l app=db -o=yaml
        get pods -l job-name=sum -o=yaml
        get all
        get all,pdb -o=wide
        get node node-whole
        get node node-whole -o=wide
        get pods --field-selector=status.phase=Running -o=name
        get pods --field-selector=spec.nodeName=nowhere
        get pods -o=custom-columns=N:.metadata.name,P:.status.phase,ON:.spec.nodeName
        get deployment web --subresource=scale
        get deployment web --subresource=status -o=jsonpath={.status.replicas}
        """
    )


_PROGRESS = "get deployment web -o=jsonpath='{range .status.conditions[*]}{.type}={.reason} {end}'"


async def _wait_for_workloads(k: Kubectl, web: int) -> None:
    """Wait until all workloads are up, with ``web`` pods in the Deployment."""
    await objects.wait_for_count(k, "deployment web", "availableReplicas", web)
    await objects.wait_for_count(k, "sts db", "availableReplicas", 1)
    await objects.wait_for_count(k, "ds agent", "numberAvailable", 1)
    await objects.wait_for_count(k, "pdb web", "currentHealthy", web)
    await k("wait pod/one --for=condition=Ready --timeout=20s")
    await k("wait job/sum --for=condition=Complete --timeout=20s")
    await k.wait_for_output("Progressing=NewReplicaSetAvailable", _PROGRESS)


async def _create_sample_objects(k: Kubectl) -> None:
    limits = {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"memory": "128Mi"}}
    container = {
        "name": "main",
        "image": "img:1",
        "resources": limits,
        "ports": [{"containerPort": 80}],
        "env": [{"name": "A", "value": "b"}],
    }
    manifests = (
        objects.fast_pod("one", containers=[container]),
        objects.workload("Deployment", "web", replicas=2),
        objects.workload("StatefulSet", "db", replicas=1, serviceName="db"),
        objects.workload("DaemonSet", "agent"),
        objects.pdb("web", maxUnavailable="50%"),
        objects.job("sum", 0.1),
        objects.machine("one"),
        objects.provisioner("shown"),
        objects.disruption("two"),
        config_map("a", k="v"),
    )
    await k("create -f -", stdin=to_documents(*manifests))
    await _wait_for_workloads(k, web=2)


async def describe(k: Kubectl) -> None:
    """The kinds that a drain involves, and unmoor's CRDs."""
    await objects.create_ready_nodes(k, "node-shown")
    await k("annotate node node-shown a.example/first=yes")
    await _create_sample_objects(k)
    uid = await k.run("get machine one -o=jsonpath={.metadata.uid}")
    involved = {
        "kind": "Machine",
        "name": "one",
        "uid": uid.out,
        "apiVersion": "karpenter.sh/v1alpha5",
    }
    event = manifest(
        "Event",
        "told",
        metadata={"namespace": "default"},
        involvedObject=involved,
        reason="Launched",
        message="Instance launched",
        source={"component": "unmoor"},
        firstTimestamp="2026-01-01T00:00:00Z",
        lastTimestamp="2026-01-01T00:00:00Z",
        count=1,
        type="Normal",
    )
    await k("create -f - --namespace=default", stdin=to_documents(event))
    await k(
        """
        describe node node-shown --show-events=false
        describe pod one --show-events=false
        describe pods -l app=web --show-events=false
        describe deployment web --show-events=false
        describe rs -l app=web --show-events=false
        describe sts db --show-events=false
        describe ds agent --show-events=false
        describe job sum --show-events=false
        describe pdb web
        describe cm a
        describe machine one
        describe provisioner shown
        describe disruption two
        describe pod nonexistent
        describe pdb/web cm/a
        """
    )
    await k.run("delete event told --namespace=default")


async def events(k: Kubectl) -> None:
    """Events of both APIs, listed, selected and watched."""
    old = manifest(
        "Event",
        "old",
        involvedObject={"kind": "Pod", "name": "a", "namespace": "events"},
        reason="Scheduled",
        message="Pod scheduled",
        source={"component": "scheduler"},
        firstTimestamp="2026-01-01T00:00:00Z",
        lastTimestamp="2026-01-01T00:00:00Z",
        count=3,
        type="Normal",
    )
    new = manifest(
        "Event",
        "new",
        "events.k8s.io/v1",
        regarding={"kind": "Pod", "name": "b", "namespace": "events"},
        reason="Held",
        note="Pod is pending",
        eventTime="2026-01-02T00:00:00.000000Z",
        reportingController="unmoor",
        reportingInstance="one",
        action="Evict",
        type="Warning",
    )
    late = {**old, "metadata": {"name": "late"}}
    await k("create -f -", stdin=to_documents(old, new))
    await k(
        """
        get events --sort-by=.metadata.name -o=wide
        get events.events.k8s.io new -o=yaml
        get events.v1. new -o=yaml
        get events.events.k8s.io old -o=yaml
        events
        events --no-headers
        events --for=pod/b
        events --types=Warning
        events --types=Wrong
        events -o=name
        get events --field-selector=reason=Held -o=name
        get events.events.k8s.io --field-selector=regarding.name=b -o=name
        """
    )

    async def create_late_event() -> None:
        await k.run("create -f -", stdin=to_documents(late))

    await k.follow("events --watch", lines=4, action=create_late_event)


async def wait(k: Kubectl) -> None:
    """For conditions, values, creation and deletion."""
    status = '{"status":{"conditions":[{"type":"Ready","status":"True"}],"nodeName":"n"}}'
    await k(
        "create -f -",
        stdin=to_documents(objects.machine("awaited"), config_map("a", k="v"), config_map("b")),
    )
    await k(f"patch machine awaited --subresource=status --type=merge -p '{status}'")
    await k(
        """
        wait --for=condition=Ready machine/awaited --timeout=20s
        wait --for=condition=Ready=False machine/awaited --timeout=1s
        wait --for=condition=Never machine/awaited --timeout=1s
        wait --for=jsonpath={.data.k}=v cm/a
        wait --for=jsonpath={.data.k} cm/a
        wait --for=jsonpath={.data.k}=w cm/a --timeout=1s
        wait --for=jsonpath='{.metadata.labels.tier}'=web cm -l tier=web
        wait --for=create cm/a --timeout=5s
        wait --for=create cm/never --timeout=1s
        wait --for=delete cm/never --timeout=5s
        wait --for=delete cm/a --timeout=1s
        wait --for=condition=Ready machine/nonexistent
        wait --for=nonsense cm/a
        """
    )
    await k.record_while(
        "wait --for=create cm/late --timeout=20s",
        "/configmaps/late",
        "create configmap late --from-literal=k=v",
    )
    await k.run("delete cm late --wait=false")
    await k.run('patch cm a --type=merge -p \'{"metadata":{"finalizers":["a.example/b"]}}\'')
    await k.run("delete cm a --wait=false")
    await k.record_while(
        "wait --for=delete cm/a --timeout=20s",
        "watch=true",
        'patch cm a --type=merge -p \'{"metadata":{"finalizers":null}}\'',
    )
