"""The whole controller on a simulated cluster, in virtual time and in any of its modes.

The swarm's safety invariants check each of unmoor's writes. A test fails if one of them is violated
or if a reconcile step crashes.
"""

import functools
import inspect
import json
from collections import defaultdict
from contextlib import AsyncExitStack

import pytest

from tests.invariants.audit import CLOUD_SUFFIX, AuditLog
from tests.invariants.command_history import command_phase
from tests.invariants.ground_truth import (
    GroundTruth,
    InvariantTolerances,
    get_status,
    has_condition,
    is_deleting,
    name_of,
    uid_of,
)
from tests.invariants.handover import OBSERVER, BesideInvariantChecker
from tests.invariants.nominations import NominationChecker, extract_nominations
from tests.invariants.safety import InvariantChecker
from tests.support import virtual_time
from tests.support.e2e.karpenter import node_pool, requirement
from tests.support.scenarios import objects
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from tests.support.sim import stand_in
from tests.support.sim.cluster import TYPES_BY_NAME
from tests.swarm.chaos import Interceptor
from unmoor.app.operator.beside import BesideOptions, KarpenterCatalog
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import handover, kinds, names
from unmoor.model.config import settings as config
from unmoor.model.moment import rfc3339
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.reconcile.registry import select_reconcilers
from unmoor.sim import fixtures
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.karpenter.process import SimKarpenter
from unmoor.snapshot.instance_types import PriceSource

BESIDE = "beside"
"""Beside a stand-in for Karpenter, which decides nothing. The test adds each node."""
BESIDE_MODEL = "beside-model"
"""Beside the model of Karpenter, which provisions nodes and finds drift."""
STANDALONE = "standalone"
V1ALPHA5 = "v1alpha5"
"""Standalone, with Provisioners and Machines."""
MODES = (BESIDE, BESIDE_MODEL, STANDALONE, V1ALPHA5)

POOL = kinds.NODE_POOLS.ref("default")
CONFIG_MAP = kinds.CONFIG_MAPS.ref(config.CONFIG_MAP_NAME, NAMESPACE)
EC2_TYPES = ("m5.large", "m5.xlarge", "m5.2xlarge")
LONG_DRAINS = {"timing__drainPollInterval": "5s"}
"""For a test in which a command waits for minutes. Its checks would take most of the CPU time."""
WRITER = "unmoor"
WATCH_LAG_S = 0.6
"""No watch is delayed, but a pass over the cluster takes up to half a second."""


class SimulatedCluster:
    """An async context manager. unmoor runs from the first call of ``start``."""

    def __init__(self, mode, *, types=EC2_TYPES, delays=FAST_DELAYS, evaluates_cel=False):
        """``types`` names the cloud's instance types. The stand-in has its own."""
        assert mode in MODES, f"the mode {mode!r} is not one of {MODES}"
        self.mode, self.is_beside = mode, mode in {BESIDE, BESIDE_MODEL}
        self.types = stand_in.TYPES if mode == BESIDE else {n: TYPES_BY_NAME[n] for n in types}
        api = "v1alpha5" if mode == V1ALPHA5 else "v1"
        features = ServerFeatures(karpenter_api=api, evaluates_cel=evaluates_cel)
        self.env = Environment(
            0, cloud=self.make_cloud, types=self.types, delays=delays, features=features
        )
        self.server, self.run_for = self.env.server, self.env.clock.sleep
        self.karpenter = self.process = None
        self.has_webhook = False
        self.surges = True
        """If it is False, pools are adopted as with ``--no-surge``."""

        self.audit_log = AuditLog(self.now_s)
        offered = tuple(self.types.values())
        truth = stand_in.StandInTruth if mode == BESIDE else GroundTruth
        self.truth = truth(
            self.server, objects.CLUSTER, self.now_s, offered, is_beside=self.is_beside
        )
        tolerances = InvariantTolerances(watch_lag_s=WATCH_LAG_S, is_cooldown_set=False)
        checker = BesideInvariantChecker if self.is_beside else InvariantChecker
        self.checker = checker(self.truth, self.audit_log, tolerances)
        self._nominations = NominationChecker(self.truth, self.checker.report)

        # unmoor gets these ports at its next start. A test may wrap or set them.
        self.api, self.interceptor = self.audit_log.audited_api(WRITER, self.env.api), Interceptor()
        self.catalog = self.prometheus = self.status_checks = self.interruptions = None

        self.writes, self.verdicts, self.metrics = [], [], []
        self.created = []
        """The NodeClaims that unmoor created, as it sent them."""
        self.history = defaultdict(list)
        """By kind, the server's record of each write by any client."""
        self.commands = {}
        """By UID, the last state of each Disruption that ever existed."""
        self.node_names = {}
        """The name of the node of each NodeClaim that ever had one."""
        self.fewest_ready = 0
        """The lowest number of ready pods after any write since ``watch_ready``."""
        self._ready, self._crashes, self._has_bug = set(), [], False
        self._exit_stack = AsyncExitStack()
        self.server.observers.append(self._record_change)
        self.audit_log.add_listener(self._record_write)

    async def __aenter__(self):
        await self._exit_stack.enter_async_context(self.env)
        self.create(objects.namespace(NAMESPACE))
        if self.is_beside:
            is_model = self.mode == BESIDE_MODEL
            self.karpenter = SimKarpenter(self.env) if is_model else stand_in.StandIn(self)
            await self.karpenter.start()
            self._exit_stack.push_async_callback(self.karpenter.kill)
        return self

    async def __aexit__(self, kind, error, trace):
        await self._exit_stack.aclose()
        violations = () if self._has_bug else self.checker.violations
        problems = "\n".join(map(str, (*self._crashes[:1], *violations)))
        if error is None:
            assert not problems, problems
            return
        if problems:
            error.add_note(problems)
        if self.process is None:
            error.add_note("unmoor had not started yet; it runs only after `await cluster.start()`")
        for command in self.get_all(kinds.DISRUPTIONS):
            error.add_note(f"{name_of(command)}: {get_status(command)}")
        for event in self.truth.all("Event"):
            subject = "{kind} {name}".format_map(event["involvedObject"])
            error.add_note(f"{event['reason']} on {subject}: {event['message']}")

    # The controller.

    async def start(self, *, is_observing=False, **settings):
        """Start unmoor with these settings added. A process that already runs is killed first."""
        if self.process is not None:
            await self.process.kill()
        if settings or not self.is_beside:
            self.configure(**settings)
        role = {"is_beside": self.is_beside, "is_observing": is_observing}
        role["has_webhook"] = self.has_webhook
        api = self.audit_log.audited_api(OBSERVER, self.env.api) if is_observing else self.api
        reconcilers = select_reconcilers(OperatorIdentity(**role))
        process = self.process = ControllerProcess(
            self.env,
            OperatorOptions(lease=None, **role),
            api=self.interceptor.wrap_api(api),
            cloud=self.catalog or self._build_cloud_port(),
            observers=(self._record_step,),
            reconcilers=self.interceptor.wrap_reconcilers(reconcilers),
        )
        process.prometheus, process.status_checks = self.prometheus, self.status_checks
        process.interruptions = self.interruptions
        self._exit_stack.push_async_callback(process.kill)
        await process.start()

    def configure(self, **settings):
        """Change settings, or remove those that are None. Write "__" for "." in the keys.

        A mistake fails the test. To give unmoor an invalid setting, patch ``CONFIG_MAP``.
        """
        if not self.server.has(CONFIG_MAP):
            self.create(objects.settings(NAMESPACE))
        data = {key.replace("__", "."): value for key, value in settings.items()}
        _, errors = config.read({key: value for key, value in data.items() if value is not None})
        assert not errors, "\n".join(map(str, errors))
        self.server.patch(CONFIG_MAP, {"data": data})

    def plant(self, bug):
        """Give unmoor a bug from its next start. The test must check ``checker.violations``."""
        self.interceptor, self._has_bug = bug, True

    def make_cloud(self, api):
        return SimulatedCloud(api, tuple(self.types.values()))

    def _build_cloud_port(self):
        env = self.env
        if self.mode == BESIDE:
            prices = PriceSource(str(self.karpenter.types_file))
            return KarpenterCatalog(env.api, env.clock, BesideOptions(prices))
        api = self.audit_log.audited_api(WRITER + CLOUD_SUFFIX, env.api)
        cloud = self.interceptor.wrap_cloud(self.make_cloud(api))
        if self.is_beside:
            return KarpenterCatalog(env.api, env.clock, BesideOptions(PriceSource()), cloud)
        return cloud

    # Time.

    async def until(self, condition, timeout_s=virtual_time.TIMEOUT_S):
        return await virtual_time.until(self.server, condition, timeout_s)

    def now_s(self):
        return self.env.clock.now().mono

    def now(self):
        """Return the time as the API writes it."""
        return rfc3339(self.env.clock.now().wall.replace(microsecond=0))

    # What a user does.

    def create(self, *manifests):
        for ref, body in manifests:
            self.server.create(ref, body)

    def add_pool(self, name=POOL.name, *, is_adopted=True, edit=None, **spec):
        """Create an on-demand NodePool, and adopt it beside Karpenter.

        ``spec`` extends its spec, and ``edit`` changes its manifest.
        """
        spec.setdefault("disruption", {"budgets": [{"nodes": "100%"}]})
        pool, ref = node_pool(name, types=self.types, **spec), kinds.NODE_POOLS.ref(name)
        if self.mode == BESIDE:
            pool["metadata"]["annotations"] = dict(stand_in.HASHES)
        else:
            claim = pool["spec"]["template"]["spec"] | {"nodeClassRef": fixtures.NODE_CLASS_REF}
            pool["spec"]["template"] = {"spec": claim}
            if not self.get_all(kinds.NODE_CLASSES):
                self.create(fixtures.node_class(objects.CLUSTER))
        if edit is not None:
            edit(pool)
        self.server.create(ref, pool)
        if self.mode == BESIDE:
            self.set_conditions(ref, "Ready")
        if is_adopted and self.is_beside:
            self.server.patch(ref, handover.adopt_patch(self.server.get(ref), surge=self.surges))

    def add_node(self, name, instance_type="", pool=POOL.name, **spec):
        """Create a NodeClaim, by default of the last and largest type.

        The stand-in launches it at once, and gives its node the same name.
        """
        instance_type = instance_type or [*self.types][-1]
        assert instance_type in self.types, f"{instance_type!r} is not one of {[*self.types]}"
        template = self.server.get(kinds.NODE_POOLS.ref(pool))["spec"]["template"]
        offering = {names.INSTANCE_TYPE: instance_type, names.CAPACITY_TYPE: names.ON_DEMAND}
        labels = template.get("metadata", {}).get("labels", {}) | {names.NODE_POOL: pool}
        meta = {"name": name, "labels": labels | offering}
        if self.mode != BESIDE:
            spec.setdefault("requirements", [requirement(*label) for label in offering.items()])
        if not self.is_beside:
            meta["annotations"] = {names.MANAGED_BY: self.truth.cluster}
        body = {"metadata": meta, "spec": template["spec"] | spec}
        claim = self.server.create(kinds.NODE_CLAIMS.ref(name), body)
        if self.mode == BESIDE:
            self.karpenter.launch(claim)

    def deploy(self, name="web", *, replicas=1, cpu="1", annotations=None, **pod_spec):
        """Create a Deployment in the default namespace. The annotations are those of its pods."""
        container = {"name": "main", "image": "app", "resources": {"requests": {"cpu": cpu}}}
        defaults = {"containers": [container], "terminationGracePeriodSeconds": 30}
        pod = fixtures.pod_template(name, annotations or {}, **defaults | pod_spec)
        self.create(fixtures.workload(kinds.DEPLOYMENTS, name, "default", pod, replicas=replicas))

    def scale(self, name, replicas):
        self.server.patch(kinds.DEPLOYMENTS.ref(name, "default"), {"spec": {"replicas": replicas}})

    def annotate(self, ref, annotations):
        return self.server.patch(ref, {"metadata": {"annotations": annotations}})

    def set_conditions(self, ref, *types, status="True"):
        fields = {"status": status, "message": "", "lastTransitionTime": self.now()}
        kept = get_status(self.server.get(ref)).get("conditions", [])
        conditions = [c for c in kept if c["type"] not in types]
        conditions += [{"type": kind, "reason": kind, **fields} for kind in types]
        self.server.patch(ref, {"status": {"conditions": conditions}}, subresource="status")

    # Queries.

    @property
    def view(self):
        """The cache of the running controller."""
        return self.process.controller.store

    @property
    def last_command(self):
        return [*self.commands.values()][-1]

    def get_all(self, resource):
        return self.server.list(resource).items

    def get_names(self, resource):
        return sorted(map(name_of, self.get_all(resource)))

    def pods(self, *apps, on=None):
        """Return the decoded pods that are not terminating, of these apps or of all."""
        pods = map(self.truth.typed, self.truth.all("Pod"))
        pods = (pod for pod in pods if not pod.is_deleting and on in {None, pod.node_name})
        return [pod for pod in pods if not apps or pod.metadata.labels.get("app") in apps]

    def count_ready(self):
        """Return the number of pods that are ready and not terminating."""
        return len(self._ready)

    def watch_ready(self):
        """Start ``fewest_ready`` from the present number."""
        self.fewest_ready = self.count_ready()

    def phases(self):
        return list(map(command_phase, self.get_all(kinds.DISRUPTIONS)))

    def tainted(self):
        """Return the names of the nodes that a command has tainted beside Karpenter."""
        nodes = map(self.truth.typed, self.get_all(kinds.NODES))
        return [node.name for node in nodes if node.has_taint(names.DISRUPTED)]

    def list_events(self, reason, on=None):
        """Return the messages of the events with this reason, on the named object or on any."""
        events = (event for event in self.truth.all("Event") if event["reason"] == reason)
        return [e["message"] for e in events if on in {None, e["involvedObject"]["name"]}]

    def events(self, reason):
        """Return those messages as one text."""
        return "\n".join(self.list_events(reason))

    # Recording.

    def _record_step(self, record):
        self._crashes += [record.crash] if record.crash else []
        self.verdicts += record.step.verdicts
        self.metrics += record.step.metrics
        if batch := extract_nominations(WRITER, record):
            self._nominations.check(batch, staleness_s=0.0)

    def _record_write(self, write):
        self.writes.append(call := write.call)
        if (call.verb, call.ref.kind) == ("create", kinds.NODE_CLAIMS.kind):
            self.created.append(json.loads(json.dumps(call.body)))

    def _record_change(self, resource, record):
        self.history[resource.kind].append(record)
        obj = record.obj
        match resource.kind:
            case "Pod":
                self._ready.discard(uid_of(obj))
                if has_condition(obj, "Ready") and not (
                    is_deleting(obj) or record.type == "DELETED"
                ):
                    self._ready.add(uid_of(obj))
                self.fewest_ready = min(self.fewest_ready, self.count_ready())
            case "Disruption":
                self.commands[uid_of(obj)] = self.truth.typed(obj)
            case "NodeClaim" | "Machine" if "nodeName" in get_status(obj):
                self.node_names[name_of(obj)] = obj["status"]["nodeName"]
            case "ConfigMap" if name_of(obj) == CONFIG_MAP.name:
                self._follow_settings(obj.get("data", {}))

    def _follow_settings(self, data):
        """Give the invariants the limits that the user has set."""
        (settings, _), limits = config.read(data), self.checker.tolerances
        self.truth.cluster = settings.aws.cluster_name
        limits.stuck_s = settings.timing.stuck_terminating_timeout_s
        limits.deadline_s = settings.drain_deadline_s
        limits.last_replica_wait_s = settings.last_replica_wait_s
        limits.returning_pods_threshold = settings.returning_pods_threshold
        if "unmoor.maxConcurrentCommands" in data:
            limits.max_concurrent_commands = settings.max_concurrent_commands
        if "unmoor.workloadMoveCooldown" in data:
            limits.cooldown_s, limits.is_cooldown_set = settings.workload_move_cooldown_s, True
        if config.MAX_WAIT in data:
            limits.max_wait_s, limits.is_max_wait_set = settings.max_wait_s, True


def with_cluster(*modes, **options):
    """Run an async test in each of these modes, with a new cluster as its first argument."""
    assert any(isinstance(mode, str) for mode in modes), "name a mode, as in @with_cluster(BESIDE)"

    def decorate(test):
        @virtual_time.in_virtual_time
        @functools.wraps(test)
        async def wrapper(mode=modes[0], **parameters):
            async with SimulatedCluster(mode, **options) as cluster:
                await test(cluster, **parameters)

        first, *others = inspect.signature(test).parameters.values()
        if len(modes) == 1:
            wrapper.__signature__ = inspect.Signature(others)
            return wrapper
        wrapper.__signature__ = inspect.Signature([first.replace(name="mode"), *others])
        return pytest.mark.parametrize("mode", modes)(wrapper)

    return decorate
