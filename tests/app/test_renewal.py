"""Which image comes last in a rehearsal, whose machines are older, and what the roll has done."""

from __future__ import annotations

from typing import Any

import pytest

from tests import builders
from unmoor.app import renewal
from unmoor.model.base import JSON, ObjectMeta, Ref
from unmoor.model.cluster import SIMULATED_SHELF, Instance, InstanceSpec, InstanceStatus
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.snapshot import View


def template(image: str | None, family: str | None = None) -> tuple[Ref, JSON]:
    annotations = {} if image is None else {renewal.IMAGE: image}
    spec = {} if family is None else {"amiFamily": family}
    body = {"metadata": {"name": "default", "annotations": annotations}, "spec": spec}
    return Ref("AWSNodeTemplate", "default"), body


@pytest.mark.parametrize(
    ("given", "found"),
    [
        (template("ami-2", "Bottlerocket"), {"Bottlerocket": "ami-2"}),
        (template("ami-2"), {"AL2": "ami-2"}),
        (template(None), {}),
        (template(""), {}),
        (template("ami-2 family=AL2"), {}),
        ((Ref("Deployment", "web", "shop"), template("ami-2")[1]), {}),
    ],
    ids=["of its family", "of the default one", "none", "empty", "two words", "another kind"],
)
def test_a_node_template_says_which_image_comes(
    given: tuple[Ref, JSON], found: dict[str, str]
) -> None:
    assert renewal.wanted([given]) == found


def test_the_account_lists_what_comes_and_a_person_is_told_when_it_is_seen() -> None:
    images = {"Bottlerocket": "ami-b", "AL2": "ami-a"}

    ref, body = renewal.shelf(images)

    assert ref == SIMULATED_SHELF
    assert body["metadata"] == {"name": ref.name, "namespace": ref.namespace}
    assert body["data"] == {"images": "ami-a family=AL2\nami-b family=Bottlerocket"}
    said = "a newer image is published: ami-a, ami-b; unmoor looks for one every 60 seconds"
    assert renewal.published(images) == said


def instance(name: str, image: str, phase: str = "Running", *, goes: bool = False) -> Instance:
    return Instance(
        metadata=ObjectMeta(name=name, uid=f"uid-{name}"),
        spec=InstanceSpec(image=image, is_terminating=goes),
        status=InstanceStatus(phase=phase),
    )


def test_older_are_those_that_run_with_another_image() -> None:
    view = View.of(
        instance("i-old", "ami-1"),
        instance("i-starts", "ami-1", "Pending"),
        instance("i-new", "ami-2"),
        instance("i-goes", "ami-1", goes=True),
        instance("i-gone", "ami-1", "Terminated"),
        instance("i-without", ""),
    )

    assert renewal.older(view, {"AL2": "ami-2"}) == ["i-old", "i-starts"]


def command(name: str, phase: DisruptionPhase, saving: str = "") -> Any:
    made = builders.disruption(name, method=name.partition("-")[0], phase=phase)
    spec = builders.changed(made.spec, saving_per_hour=saving, moved_pods=3)
    return builders.changed(made, spec=spec)


def test_what_other_methods_have_done_is_told_by_method() -> None:
    view = View.of(
        command("emptiness-1", DisruptionPhase.SUCCEEDED),
        command("drift-1", DisruptionPhase.SUCCEEDED),
        command("drift-2", DisruptionPhase.CANCELLED),
        command("drift-3", DisruptionPhase.SETTLING),
        command("drift-4", DisruptionPhase.SUCCEEDED),
        command("consolidation-1", DisruptionPhase.SUCCEEDED, "0.25"),
    )

    assert [str(one) for one in renewal.done(view)] == [
        "drift: 2 commands took 2 nodes out of service and moved 6 pods",
        "emptiness: 1 command took 1 node out of service and moved 3 pods",
    ]
