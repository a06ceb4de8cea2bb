"""After any operations, indexes and frozen views equal freshly built ones."""

from random import Random
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from tests.support.builders import V1ALPHA5_KINDS, machine, node, owner, pdb, pod, provisioner
from tests.support.runtime.store_inputs import apply_list, at_version, to_json, undecodable
from unmoor.model import kinds
from unmoor.model.core.meta import Object, ObjectMeta, Ref
from unmoor.model.core.storage import VolumeAttachment, VolumeAttachmentSpec
from unmoor.model.kinds import KIND_BY_TYPE, KINDS, Resource
from unmoor.model.state.snapshot import View
from unmoor.runtime.cache.store import Store
from unmoor.runtime.reconcile.reconciler import new_or_old

NAMES = st.sampled_from(["a", "b", "c"])
TARGETS = st.sampled_from(["", "a", "b"])


@st.composite
def objects(draw: st.DrawFn) -> Any:
    """An object of any kind, with random values in its indexed fields."""
    name, target = draw(NAMES), draw(TARGETS)
    match draw(st.sampled_from(["Pod", "Node", "Machine", "Budget", "Attachment", "Provisioner"])):
        case "Pod":
            owners = draw(st.lists(st.sampled_from(["x", "y"]), unique=True, max_size=2))
            references = tuple(owner("ReplicaSet", uid, uid) for uid in owners)
            obj: Any = pod(name, on=target, owners=references)
        case "Node":
            obj = node(name, provider_id=target, disruption=draw(TARGETS))
        case "Machine":
            obj = machine(name, provider_id=target)
        case "Budget":
            obj = pdb(name, namespace=draw(st.sampled_from(["shop", "bank"])))
        case "Attachment":
            obj = VolumeAttachment(
                metadata=ObjectMeta(name=name), spec=VolumeAttachmentSpec(node_name=target)
            )
        case _:
            obj = provisioner(name)
    uid = f"{name}-{draw(st.integers(1, 2))}"
    return at_version(obj, draw(st.integers(0, 30)), uid=uid)


def resource_for(obj: Object) -> Resource[Any]:
    return KINDS[KIND_BY_TYPE[type(obj)]]


@st.composite
def operations(draw: st.DrawFn) -> tuple[str, Any]:
    operation = draw(st.sampled_from(["put", "put", "drop", "fold", "break", "list", "forget"]))
    if operation != "list":
        return operation, draw(objects())
    listed_objects = draw(st.lists(objects(), max_size=4))
    return operation, (draw(st.integers(0, 30)), listed_objects)


def apply(store: Store, operation: str, arg: Any) -> None:
    match operation:
        case "put":
            store.put(resource_for(arg), arg)
        case "drop":
            store.drop(resource_for(arg), arg)
        case "fold":
            store.ingest(KIND_BY_TYPE[type(arg)], to_json(arg))
        case "break":
            store.mark_undecodable(
                resource_for(arg), undecodable(arg, int(arg.metadata.resource_version))
            )
        case "forget":
            store.forget(KIND_BY_TYPE[type(arg)], arg.key, arg.uid)
        case _:
            version, listed_objects = arg
            for resource in (kinds.PODS, kinds.NODES, kinds.MACHINES):
                of_kind = {o.key: o for o in listed_objects if resource_for(o) == resource}
                apply_list(store, resource, of_kind.values(), str(version))


def all_objects(view: View) -> list[Object]:
    return [obj for resource in V1ALPHA5_KINDS.values() for obj in view.sorted(resource)]


@given(st.lists(operations(), max_size=40))
def test_indexes_equal_freshly_built_ones(steps: list[tuple[str, Any]]) -> None:
    store = Store()
    frozen: list[tuple[View, list[Object]]] = []
    mirror: dict[Ref, Any] = {}

    def on_change(kind: str, old: Any | None, new: Any | None) -> None:
        obj = new_or_old(old, new)
        ref = Ref(kind, obj.name, namespace=obj.namespace)
        assert mirror.get(ref) == old
        mirror[ref] = new

    store.subscribe(on_change)
    for operation, arg in steps:
        apply(store, operation, arg)
        frozen.append((store.freeze(), all_objects(store)))

    for view, expected in [*frozen, (store, all_objects(store))]:
        assert view._indexes == View.from_objects(*expected)._indexes
        assert all_objects(view) == expected
    assert [mirror[ref] for ref in sorted(mirror) if mirror[ref] is not None] == sorted(
        all_objects(store), key=lambda obj: Ref(KIND_BY_TYPE[type(obj)], obj.name, obj.namespace)
    )


@given(
    st.lists(st.tuples(NAMES, st.sampled_from(["write", "write", "delete"])), max_size=15),
    st.randoms(use_true_random=False),
)
def test_shuffled_and_repeated_events_converge(writes: list[tuple[str, str]], rng: Random) -> None:
    on_server: dict[str, Any] = {}
    events: list[tuple[str, Any]] = []
    for number, (name, operation) in enumerate(writes):
        old = on_server.pop(name, None)
        uid = old.uid if old is not None else f"{name}-{number}"
        new = at_version(node(name), number + 1, uid=uid)
        if operation == "write":
            on_server[name] = new
            events.append(("put", new))
        elif old is not None:
            events.append(("drop", new))
    delivered = [*events, *events[::2]]
    rng.shuffle(delivered)

    store = Store()
    for operation, obj in delivered:
        apply(store, operation, obj)

    assert all_objects(store) == [on_server[name] for name in sorted(on_server)]


@given(
    st.lists(operations(), max_size=30),
    st.lists(objects(), max_size=6, unique_by=lambda obj: (KIND_BY_TYPE[type(obj)], obj.key)),
    st.integers(0, 30),
)
def test_complete_list_overrides_all_cached_state(
    steps: list[tuple[str, Any]], listed: list[Any], version: int
) -> None:
    """The server may have been restored from a backup, or a proxy may have sent bad data."""
    store = Store()
    for operation, arg in steps:
        apply(store, operation, arg)

    for resource in V1ALPHA5_KINDS.values():
        store.begin_list(resource)
        apply_list(
            store, resource, [o for o in listed if resource_for(o) == resource], str(version)
        )

    assert all_objects(store) == [
        obj
        for resource in V1ALPHA5_KINDS.values()
        for obj in sorted(listed, key=lambda obj: obj.key)
        if resource_for(obj) == resource
    ]
    assert not any(store.decode_errors(resource) for resource in V1ALPHA5_KINDS.values())
