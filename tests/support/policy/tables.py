"""Short builders for tables of cases about workloads, holds and commands.

A ``row`` has a name, the expected result, the objects of the cluster and options. The cluster
always has the nodes ``a`` and ``b`` of one pool, unless the row replaces them. The first replica of
a workload, such as ``web-0``, is on node ``a``, and the others are on node ``b``. All times are
given as ages in seconds.
"""

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import at, moment, node, replace_fields
from unmoor.drain.context import NodeDeadlines, RolloutState
from unmoor.model import names
from unmoor.model.config import settings as config
from unmoor.model.core.meta import with_meta
from unmoor.model.core.network import Service
from unmoor.model.core.storage import PersistentVolumeClaim
from unmoor.model.core.taint import Taint
from unmoor.model.core.workload import Deployment, ReplicaSet, StatefulSet
from unmoor.model.disruption import DisruptionPhase, MovedOwner
from unmoor.model.moment import HOUR, rfc3339
from unmoor.model.state.observations import Observation, Problem, ProblemKind
from unmoor.policy import drains

OLD_S = 9 * HOUR
HASH = {names.POD_TEMPLATE_HASH: "v1"}
OPT_OUT = {names.WORKLOAD_PROTECTION: "false"}
PROTECTED = {names.DO_NOT_DISRUPT: "true"}
FULL_QUOTA = "exceeded quota: pods, requested: pods=1, used: pods=1, limited: pods=1"
TOLERATING = {"tolerations": [{"operator": "Exists"}]}


class Like:
    """Equals any text, or any object with a message, that has these parts and fields."""

    def __init__(self, *parts, without=None, **fields):
        self.parts, self.without, self.fields = parts, without, fields

    def __eq__(self, other):
        text = getattr(other, "message", str(other))
        return (
            bool(other)
            and all(part in text for part in self.parts)
            and (self.without is None or self.without not in text)
            and all(getattr(other, name) == value for name, value in self.fields.items())
        )

    __hash__ = None

    def __repr__(self):
        return f"Like({self.parts}, without={self.without!r}, {self.fields})"


def row(name, expected, *objects, **options):
    return pytest.param(flatten(objects), options, expected, id=name)


def table(*rows):
    return pytest.mark.parametrize(("objects", "options", "expected"), rows)


def flatten(objects):
    nested = (flatten(obj) if isinstance(obj, list | tuple) else [obj] for obj in objects)
    return [obj for group in nested for obj in group]


def build_view(objects, options=None):
    """Read the options ``settings``, ``identity``, ``is_karpenter`` and ``seen`` (observations)."""
    options = options or {}
    defaults = [node("a"), node("b"), builders.node_claim(), builders.node_pool()]
    latest = {(type(obj), obj.key): obj for obj in flatten([defaults, objects])}
    settings, errors = config.read(options.get("settings", {}), config.DEFAULTS)
    assert not errors
    if options.get("is_karpenter"):
        settings = replace_fields(settings, checks_workload_health=False)
    return builders.make_view(
        *latest.values(),
        settings=settings,
        identity=replace_fields(builders.IDENTITY, **options.get("identity", {})),
        observations=options.get("seen"),
    )


def ago(age_s):
    return None if age_s is None else at(-age_s)


def edit(obj, **parts):
    """Set fields of the metadata, the spec or the status, in API form."""
    body = msgspec.to_builtins(obj)
    return msgspec.convert(body | {k: body.get(k, {}) | v for k, v in parts.items()}, type(obj))


def seen(query, name, age_s=0, *, problem=None, message="no"):
    """Return the observation of a request about a pod, which failed if it has a ``problem``."""
    failure = problem and Problem(ProblemKind[problem], message)
    found = Observation(moment(-age_s), None if problem else True, failure)
    return {(query, builders.pod(name).uid): found}


def host(name="b", ready="True", since_s=24 * HOUR, *taints, **fields):
    """Return a node whose Ready condition has had this status for ``since_s``."""
    built = node(name, taints=tuple(Taint(key=k, effect="NoSchedule") for k in taints), **fields)
    condition = {"type": "Ready", "status": ready, "lastTransitionTime": ago(since_s)}
    return edit(built, status={"conditions": [condition]})


def replica(name="web-0", age_s=OLD_S, *, spec=None, status=None, **fields):
    """Return a ready pod of the ReplicaSet that its name begins with.

    ``kind`` is another kind of owner, ``since_s`` the age of the Ready condition, ``error`` the
    reason for which its container waits, and ``restarts`` a count. The rest goes to ``pod``.
    """
    app, _, index = name.rpartition("-")
    container = {"name": "main", "restartCount": fields.pop("restarts", 0)}
    if error := fields.pop("error", ""):
        container["state"] = {"waiting": {"reason": error}}
    ready = {
        "type": "Ready",
        "status": str(fields.pop("is_ready", not error)),
        "lastTransitionTime": ago(fields.pop("since_s", age_s)),
    }
    defaults = {
        "on": "a" if index == "0" else "b",
        "labels": {"app": app, **HASH},
        "owners": (builders.owner(fields.pop("kind", "ReplicaSet"), app),),
    }
    return edit(
        builders.pod(name, created_at=ago(age_s), **defaults | fields),
        spec={"containers": [{"name": "main", "image": f"{app}:1"}], **(spec or {})},
        status={"conditions": [ready], "containerStatuses": [container], **(status or {})},
    )


def unready(name="web-1", age_s=30, **fields):
    return replica(name, age_s, is_ready=False, **fields)


def crashing(name="web-1", age_s=HOUR, **fields):
    return replica(name, age_s, error="CrashLoopBackOff", **fields)


def flapping(name="web-1", **fields):
    """Return a pod that is Ready between its crashes."""
    return replica(name, 600, restarts=5, since_s=10, **fields)


def terminating(name="web-1", left_s=10, **fields):
    return replica(name, gone_by=at(left_s), **fields)


def pending(name="web-1", age_s=HOUR, why="Insufficient cpu", **fields):
    """Return an unschedulable pod. Without ``why``, the scheduler has not tried it yet."""
    condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    conditions = [condition | {"message": f"0/2 nodes are available: 1 {why}."}] if why else []
    status = {"phase": "Pending", "conditions": conditions, "containerStatuses": []}
    return replica(name, age_s, **{"on": "", "status": status} | fields)


def released(name="web-0", since_s=60, *, annotations=None, **fields):
    """Return a pod that a surge has taken from its ReplicaSet."""
    app = name.rpartition("-")[0]
    marks = {names.SURGE_HASH: "v1", names.SURGE_SINCE: rfc3339(ago(since_s))}
    defaults = {
        "labels": {"app": app, names.SURGING: names.SURGED_BY_COMMAND},
        "annotations": marks | (annotations or {}),
        "owners": (builders.owner("Deployment", app),),
    }
    return replica(name, **defaults | fields)


def orphaned(name="web-0", **fields):
    """Return a released pod without a controller, as in an undo, or as 0.9.0 released it."""
    owner = builders.owner("Deployment", name.rpartition("-")[0])
    return released(name, owners=(replace_fields(owner, controller=None),), **fields)


def named(struct, name, spec=None, status=None, **metadata):
    """Return an object of any kind in the namespace ``shop``."""
    defaults = {"namespace": "shop", "uid": builders.owner(struct.__name__, name).uid}
    built = with_meta(struct(), name=name, **defaults | metadata)
    return edit(built, **{k: v for k, v in {"spec": spec, "status": status}.items() if v})


def replica_set(replicas=1, name="web", *, parent=None, refusal="", status=None, **metadata):
    """``refusal`` is the message of its condition ReplicaFailure."""
    failure = {"type": "ReplicaFailure", "status": "True", "message": refusal}
    status = ({"conditions": [failure]} if refusal else {}) | (status or {})
    metadata = {"labels": HASH, "owner_references": (parent,) if parent else ()} | metadata
    return named(ReplicaSet, name, {"replicas": replicas}, status, **metadata)


def revision(replicas=1, name="next", of="web", **fields):
    """Return a ReplicaSet of a Deployment. Only the one that shares its name has the hash v1."""
    labels = HASH if name == of else {names.POD_TEMPLATE_HASH: name}
    parent = builders.owner("Deployment", of)
    return replica_set(replicas, name, parent=parent, labels=labels, **fields)


def deployment(replicas=1, name="web", *, refusal="", annotations=None, **spec):
    """Return a Deployment and its ReplicaSet."""
    own = named(Deployment, name, {"replicas": replicas, **spec}, annotations=annotations or {})
    return [own, revision(replicas, name, name, refusal=refusal)]


def stateful_set(replicas=1, name="web", status=None, **spec):
    return named(StatefulSet, name, {"replicas": replicas, **spec}, status)


def volume_claim(name="data", mode="ReadWriteOnce", **spec):
    return named(PersistentVolumeClaim, name, {"accessModes": [mode], **spec})


def mounting(claim="data"):
    return {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]}


def spreading(key=names.ZONE, when="DoNotSchedule", app="web"):
    selector = {"matchLabels": {"app": app}}
    spread = {
        "topologyKey": key,
        "maxSkew": 1,
        "whenUnsatisfiable": when,
        "labelSelector": selector,
    }
    return {"topologySpreadConstraints": [spread]}


def affinity(kind="podAffinity", key=names.HOSTNAME, app="web"):
    term = {"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}}
    return {"affinity": {kind: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}


def moved(name="web", ready=1, kind="ReplicaSet", **fields):
    return MovedOwner(kind, "shop", name, builders.owner(kind, name).uid, ready, **fields)


def command(phase="Deleting", name="now", age_s=600, *, spec=None, **fields):
    """Return a drift command for node ``a``. ``ended_s`` is the age of a finished one's end."""
    ended_at = ago(fields.pop("ended_s", None))
    defaults = {"method": "drift", "phase_since": ended_at or ago(age_s), "finished_at": ended_at}
    built = builders.disruption(
        name, phase=DisruptionPhase(phase), created_at=ago(age_s), **defaults | fields
    )
    return replace_fields(built, spec=replace_fields(built.spec, **(spec or {})))


def draining(name="a", **fields):
    """Return a node, and the command that drains it."""
    return [node(name, disruption="now", **fields), command(nodes=(name,))]


def claim_with_period(period="1h", name="m-a", **fields):
    return edit(builders.node_claim(name, **fields), spec={"terminationGracePeriod": period})


def waiting_since(age_s):
    return {names.WAITING_SINCE: rfc3339(ago(age_s))}


def pool(annotations=None, *budgets, name="default"):
    return builders.with_budgets(builders.node_pool(name, annotations=annotations), *budgets)


def local_service(app="web"):
    """Return a Service whose load balancer reaches each pod only through the pod's own node."""
    spec = {"selector": {"app": app}, "externalTrafficPolicy": "Local", "type": "LoadBalancer"}
    return named(Service, app, spec)


def build_drain(view, node, method, started=None, moved=(), **fields):
    """Return a drain whose pool has no rollout. Before its start, it has no deadlines either."""
    drain = drains.build_drain(view, node, method, builders.moment())
    limits = {} if started else {"deadlines": NodeDeadlines(), "is_endless": True}
    defaults = {"started": started, "moved": moved, "find_rollout": RolloutState, **limits}
    return drain._replace(**defaults | fields)
