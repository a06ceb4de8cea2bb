"""The demo's image rollout: new images, outdated instances and the summary."""

from typing import Any

import pytest

from tests.support import builders
from unmoor.model.cluster import SIMULATED_CLOUD_CONFIG, Instance, InstanceSpec, InstanceStatus
from unmoor.model.core.meta import JSON, ObjectMeta, Ref
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.state.snapshot import View
from unmoor.sim.demo import stages


def template(image: str | None, family: str | None = None) -> tuple[Ref, JSON]:
    annotations = {} if image is None else {stages.IMAGE_ANNOTATION: image}
    spec = {} if family is None else {"amiFamily": family}
    body = {"metadata": {"name": "default", "annotations": annotations}, "spec": spec}
    return Ref("AWSNodeTemplate", "default"), body


@pytest.mark.parametrize(
    ("manifest", "expected"),
    [
        (template("ami-2", "Bottlerocket"), {"Bottlerocket": "ami-2"}),
        (template("ami-2"), {"AL2": "ami-2"}),
        (template(None), {}),
        (template(""), {}),
        (template("ami-2 family=AL2"), {}),
        ((Ref("Deployment", "web", "shop"), template("ami-2")[1]), {}),
    ],
    ids=["explicit family", "default family", "none", "empty", "two words", "another kind"],
)
def test_new_image_is_read_from_node_class_annotation(
    manifest: tuple[Ref, JSON], expected: dict[str, str]
) -> None:
    assert stages.find_new_images([manifest]) == expected


def test_new_images_are_published_and_announced() -> None:
    images = {"Bottlerocket": "ami-b", "AL2": "ami-a"}

    ref, body = stages.build_image_config_map(images)

    assert ref == SIMULATED_CLOUD_CONFIG
    assert body["metadata"] == {"name": ref.name, "namespace": ref.namespace}
    assert body["data"] == {"images": "ami-a family=AL2\nami-b family=Bottlerocket"}
    assert stages.describe_new_images(images) == "publish a new image: ami-a, ami-b"


def instance(
    name: str, image: str, phase: str = "Running", *, is_terminating: bool = False
) -> Instance:
    return Instance(
        metadata=ObjectMeta(name=name, uid=f"uid-{name}"),
        spec=InstanceSpec(image=image, is_terminating=is_terminating),
        status=InstanceStatus(phase=phase),
    )


def test_outdated_instances_run_another_image() -> None:
    view = View.from_objects(
        instance("i-old", "ami-1"),
        instance("i-starts", "ami-1", "Pending"),
        instance("i-new", "ami-2"),
        instance("i-terminating", "ami-1", is_terminating=True),
        instance("i-gone", "ami-1", "Terminated"),
        instance("i-without", ""),
    )

    assert stages.find_outdated_instances(view, {"AL2": "ami-2"}) == ["i-old", "i-starts"]


def command(name: str, phase: DisruptionPhase, saving: str = "") -> Any:
    disruption = builders.disruption(name, method=name.partition("-")[0], phase=phase)
    spec = builders.replace_fields(disruption.spec, saving_per_hour=saving, moved_pods=3)
    return builders.replace_fields(disruption, spec=spec)


def test_other_methods_are_summarized_by_method() -> None:
    view = View.from_objects(
        command("emptiness-1", DisruptionPhase.SUCCEEDED),
        command("drift-1", DisruptionPhase.SUCCEEDED),
        command("drift-2", DisruptionPhase.CANCELLED),
        command("drift-3", DisruptionPhase.WORKLOAD_RECOVERY),
        command("drift-4", DisruptionPhase.SUCCEEDED),
        command("consolidation-1", DisruptionPhase.SUCCEEDED, "0.25"),
    )

    assert [str(summary) for summary in stages.summarize_other_methods(view)] == [
        "drift: 2 commands removed 2 nodes and moved 6 pods",
        "emptiness: 1 command removed 1 node and moved 3 pods",
    ]
