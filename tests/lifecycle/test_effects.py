"""Effects carry UID and resourceVersion preconditions."""

import pytest

from tests.support import builders
from tests.support.builders import condition, node, node_claim
from unmoor.lifecycle.node_claim import launch, registration
from unmoor.model.core.meta import Object
from unmoor.model.kinds import object_ref
from unmoor.steps import effects
from unmoor.steps.effects import AnyEffect, Delete, Patch
from unmoor.steps.verdict import Method, Reason, Verdict

NODE, MACHINE = node(), node_claim()


def _failed_node_claim_delete() -> Delete:
    verdict = Verdict(
        subject=object_ref(MACHINE),
        method=Method.LIFECYCLE,
        reason=Reason.NEVER_REGISTERED,
        message="",
    )
    [effect] = launch.delete_failed_node_claim(
        MACHINE, verdict, cause="", metric_reason="liveness"
    ).effects
    assert isinstance(effect, Delete)
    return effect


CONDITIONAL_WRITES: dict[str, AnyEffect] = {
    "add finalizer": effects.add_finalizer(MACHINE, "example.org/mine"),
    "remove finalizer": effects.remove_finalizer(MACHINE, "example.org/mine"),
    "own": effects.set_owners(MACHINE, (effects.owner_reference(NODE),)),
    "set conditions": effects.set_conditions(MACHINE, (condition("Ready"),), cause=""),
    "claim": registration.registration_patch(MACHINE, NODE),
    "cordon": effects.cordon(NODE),
    "uncordon": effects.uncordon(NODE),
    "retire": effects.delete_node(NODE, "harbour"),
    "adopt": effects.delete_node(builders.replace_fields(NODE, metadata__finalizers=()), "harbour"),
    "delete if unchanged": effects.delete_if_unchanged(MACHINE),
    "delete failed machine": _failed_node_claim_delete(),
    "patch metadata": effects.patch_metadata(MACHINE, labels={"a": "1"}, annotations={"b": "2"}),
}
"""Effects that could overwrite another writer, or that depend on what was read."""


@pytest.mark.parametrize("effect", CONDITIONAL_WRITES.values(), ids=CONDITIONAL_WRITES.keys())
def test_conditional_writes_have_a_resource_version(effect: AnyEffect) -> None:
    assert isinstance(effect, Patch | Delete)
    assert effect.resource_version == "1"


@pytest.mark.parametrize("effect", CONDITIONAL_WRITES.values(), ids=CONDITIONAL_WRITES.keys())
def test_every_write_has_a_uid(effect: AnyEffect) -> None:
    assert isinstance(effect, Patch | Delete)
    assert effect.ref.uid in {NODE.uid, MACHINE.uid}


@pytest.mark.parametrize("obj", [NODE, MACHINE], ids=["node", "machine"])
def test_set_labels_has_no_resource_version(obj: Object) -> None:
    """These labels have only one value, so there is no conflict."""
    patch = effects.set_labels(obj, {"a": "1"})

    assert (patch.ref.uid, patch.resource_version) == (obj.uid, "")
