"""Shared setup for the snapshot builder updates tests."""

from tests.support import builders
from tests.support.builders import replace_fields
from tests.support.engine.objects import instance_type
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.pods.requests import pod_requests
from unmoor.engine.snapshot.builder import ClusterStateBuilder, build_cluster_state
from unmoor.model import resources
from unmoor.model.core.meta import Object
from unmoor.model.kinds import KIND_BY_TYPE, KINDS
from unmoor.runtime.cache.store import Store

TYPES = (instance_type(),)


class StoreFixture:
    """A store that assigns resource versions, with a state builder."""

    def __init__(self, *objects: Object) -> None:
        self.store = Store(identity=builders.IDENTITY)
        self.builder = ClusterStateBuilder()
        self.version = 0
        self.put(*objects)

    def put(self, *objects: Object) -> None:
        for obj in objects:
            self.version += 1
            newer = replace_fields(obj, metadata__resource_version=str(self.version))
            self.store.put(KINDS[KIND_BY_TYPE[type(obj)]], newer)

    def delete(self, obj: Object) -> None:
        self.version += 1
        gone = replace_fields(obj, metadata__resource_version=str(self.version))
        self.store.drop(KINDS[KIND_BY_TYPE[type(obj)]], gone)

    def nodes(self) -> dict[str, StateNode]:
        """Return the builder's nodes, checking them against a fresh build."""
        view = self.store.freeze()
        cached = self.builder.build(view, TYPES)
        assert cached.nodes == build_cluster_state(view, TYPES).nodes
        return {state_node.name: state_node for state_node in cached.nodes}

    def pods_on(self, name: str) -> list[str]:
        return [bound.name for bound in self.nodes()[name].pods]

    def used_on(self, name: str) -> dict[str, int]:
        return resources.total(pod_requests(bound) for bound in self.nodes()[name].pods)
