"""Replicas of ``--mode webhook`` on a simulated cluster without Karpenter."""

import asyncio
import functools
import inspect
import json
from collections import Counter
from contextlib import AsyncExitStack
from itertools import count

from msgspec.structs import replace

from tests.invariants.ground_truth import has_condition, is_deleting, name_of, uid_of
from tests.support import virtual_time
from tests.support.scenarios import objects
from unmoor.app.webhook.registration import build_webhook
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.model.config import settings as config
from unmoor.model.core.admission_review import decode_request
from unmoor.runtime.operator import WEBHOOK_MODE_KINDS, OperatorOptions
from unmoor.runtime.ports import ApiError, Unreachable, build_eviction_body
from unmoor.sim import fixtures
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.kubectl_drain import drain

START_S = 30


def build_review(name, namespace="default", *, user="admin", eviction=None, **request):
    """Return an AdmissionReview as kube-apiserver sends it for ``kubectl drain``."""
    body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
    defaults = {
        "uid": "705ab4f5-6393-11e8-b7cc-42010a800002",
        "kind": {"group": "policy", "version": "v1", "kind": "Eviction"},
        "resource": {"group": "", "version": "v1", "resource": "pods"},
        "subResource": "eviction",
        "name": name,
        "namespace": namespace,
        "operation": "CREATE",
        "userInfo": {"username": user, "groups": ["system:authenticated"]},
        "object": body | (eviction or {}),
        "oldObject": None,
        "dryRun": False,
    }
    review = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview"}
    return json.dumps(review | {"request": defaults | request}).encode()


def get_refusal(response):
    """Return the message of a refusal, or ""."""
    response = json.loads(response)["response"]
    return "" if response["allowed"] else response["status"]["message"]


def register(server, list_webhooks, on_review=None):
    """Have each eviction reviewed by the next of the webhooks. Return the list of refusals.

    ``on_review`` receives the namespace and the name of each pod that gets an answer.
    """
    turns, refusals = count(), []

    async def review(body):
        if not (webhooks := list_webhooks()):
            raise Unreachable("no endpoints available")
        response = await webhooks[next(turns) % len(webhooks)].review(body)
        refusals.extend(filter(None, [get_refusal(response)]))
        if on_review:
            request = decode_request(body)
            on_review(request.namespace, request.name)
        return response

    server.webhooks.in_process.append((build_webhook({}), review))
    return refusals


class WebhookCluster:
    """``fewest`` has each app's lowest number of ready pods since ``settle``."""

    def __init__(self):
        features = ServerFeatures(karpenter_api="v1", serves_passive_kinds=True)
        self.env = Environment(0, cloud=SimulatedCloud, types={}, features=features)
        self.server, self.run_for = self.env.server, self.env.clock.sleep
        self.refusals = register(self.server, lambda: [*map(self.webhook, self.replicas)])
        self.replicas, self.records, self.fewest = {}, [], {}
        self._stack, self._attempted_s = AsyncExitStack(), 0.0

    async def __aenter__(self):
        await self._stack.enter_async_context(self.env)
        self.create(objects.namespace(config.NAMESPACE))
        self.server.observers.append(self._count_ready)
        return self

    async def __aexit__(self, *error):
        await self._stack.aclose()
        crashes = [record.crash for record in self.records if record.crash]
        assert not crashes, crashes[0]

    async def start(self, *identities, **options):
        """Start replicas, of which the first gets a free Lease."""
        for identity in identities or ("leader", "standby"):
            role = {"has_webhook": True, "is_webhook_only": True, "watched": WEBHOOK_MODE_KINDS}
            process = ControllerProcess(
                self.env,
                OperatorOptions(identity=identity, **role | options),
                observers=(self.records.append,),
            )
            self._stack.push_async_callback(process.kill)
            await process.start()
            webhook = process.controller.webhook
            webhook.address, webhook.forward = identity, self._forward
            await self.run_for(3)
            self.replicas[identity] = process

    def webhook(self, identity="leader"):
        return self.replicas[identity].controller.webhook

    async def _forward(self, address, body):
        if address not in self.replicas:
            raise Unreachable("connection refused")
        return await self.webhook(address).review_as_leader(body)

    def create(self, *manifests):
        for ref, body in manifests:
            self.server.create(ref, body)

    def allow_pending(self):
        self.create(objects.settings(config.NAMESPACE, **{"unmoor.allowPending": "true"}))

    def add_nodes(self, *node_names, pods=20):
        for name in node_names:
            ref, body = fixtures.hollow_node(name)
            body["status"]["allocatable"]["pods"] = str(pods)
            self.server.create(ref, body)

    def deploy(self, app="web", replicas=1, kind=kinds.DEPLOYMENTS, *, spec=None, **pod_spec):
        """``start_s`` is the time that its pods need to start, and the rest is their spec."""
        start = {"sim.unmoor.dev/start-seconds": str(pod_spec.pop("start_s", START_S))}
        pod = fixtures.pod_template(app, start, **pod_spec)
        self.create(fixtures.workload(kind, app, "default", pod, replicas=replicas, **spec or {}))

    async def settle(self, ready):
        await self.until(lambda: self.count_ready().total() == ready)
        await self.run_for(5)
        self.fewest = dict(self.count_ready())

    def cordon(self, node, *, is_cordoned=True):
        self.server.patch(kinds.NODES.ref(node), {"spec": {"unschedulable": is_cordoned or None}})

    def drain(self, node, *, force=False):
        """Start ``kubectl drain``, and return its task."""
        client = drain(self.env.api, self.env.clock, node, self._note_attempt, force=force)
        task = asyncio.create_task(client)
        self._stack.callback(task.cancel)
        return task

    def keep_evicting(self, node):
        """Try each pod every ten seconds, and the unready ones first. This sets no cordon."""

        async def run():
            while pods := self.pods(on=node):
                await self.run_for(1)
                for pod in sorted(pods, key=lambda pod: has_condition(pod, "Ready")):
                    await self.evict(pod)
                await self.run_for(9)

        self._stack.callback(asyncio.create_task(run()).cancel)

    async def time(self, *drains, timeout_s=900):
        """Wait for the drains, and return the time until their last eviction."""
        started_s = self.env.clock.now().mono
        await asyncio.wait_for(asyncio.gather(*drains), timeout_s)
        return self._attempted_s - started_s

    def _note_attempt(self, _pod, _refusal):
        self._attempted_s = self.env.clock.now().mono

    async def evict(self, pod):
        """Try one eviction, and return whether it was accepted."""
        ref = replace(kinds.PODS.ref(name_of(pod), "default"), uid=uid_of(pod))
        try:
            await self.env.api.create(ref, build_eviction_body(ref), subresource="eviction")
        except ApiError as error:
            if error.code != 429:
                raise
            return False
        return True

    async def until(self, condition, timeout_s=virtual_time.TIMEOUT_S):
        return await virtual_time.until(self.server, condition, timeout_s)

    def pods(self, on=None):
        """Return the pods that are not terminating, as JSON."""
        pods = (pod for pod in self.server.list(kinds.PODS).items if not is_deleting(pod))
        return [pod for pod in pods if on in {None, pod["spec"].get("nodeName")}]

    def list_marked(self):
        return [name_of(pod) for pod in self.pods() if names.SURGING in pod["metadata"]["labels"]]

    def get_annotations(self, node):
        return self.server.get(kinds.NODES.ref(node))["metadata"].get("annotations") or {}

    def events(self, reason):
        events = self.server.list(kinds.EVENTS).items
        return [event["message"] for event in events if event["reason"] == reason]

    def count_ready(self):
        ready = (pod for pod in self.pods() if has_condition(pod, "Ready"))
        return Counter(pod["metadata"]["labels"]["app"] for pod in ready)

    def _count_ready(self, resource, _record):
        if resource.kind == kinds.PODS.kind and self.fewest:
            ready = self.count_ready()
            self.fewest = {app: min(least, ready[app]) for app, least in self.fewest.items()}


def with_webhook_cluster(test):
    """Run an async test in virtual time, with a new cluster as its first argument."""

    @virtual_time.in_virtual_time
    @functools.wraps(test)
    async def wrapper(**parameters):
        async with WebhookCluster() as cluster:
            await test(cluster, **parameters)

    wrapper.__signature__ = inspect.Signature([*inspect.signature(test).parameters.values()][1:])
    return wrapper
