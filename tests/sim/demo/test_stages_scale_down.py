"""The demo's scale-down targets and consolidation summary."""

from typing import Any

import pytest

from tests.support import builders
from unmoor.model.core.meta import Ref
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.state.snapshot import View
from unmoor.sim.demo import stages


def command(name: str, phase: DisruptionPhase, saving: str = "0.25") -> Any:
    disruption = builders.disruption(name, method=name.partition("-")[0], phase=phase)
    spec = builders.replace_fields(disruption.spec, saving_per_hour=saving, moved_pods=3)
    return builders.replace_fields(disruption, spec=spec)


@pytest.mark.parametrize(
    ("kind", "annotation", "replicas"),
    [
        ("Deployment", "3", 3),
        ("Deployment", "0", 0),
        ("Deployment", "-1", None),
        ("Deployment", "few", None),
        ("Deployment", None, None),
        ("StatefulSet", "3", None),
    ],
)
def test_scale_target_is_read_from_deployment_annotation(
    kind: str, annotation: str | None, replicas: int | None
) -> None:
    annotations = {} if annotation is None else {stages.REPLICAS_ANNOTATION: annotation}
    ref = Ref(kind, "web", "shop")
    body = {"metadata": {"name": "web", "annotations": annotations}}

    targets = stages.find_scale_targets([(ref, body)])

    assert targets == (() if replicas is None else ((ref, replicas),))


def test_summary_counts_only_succeeded_consolidations() -> None:
    view = View.from_objects(
        command("consolidation-1", DisruptionPhase.SUCCEEDED),
        command("consolidation-2", DisruptionPhase.SUCCEEDED),
        command("consolidation-3", DisruptionPhase.CANCELLED),
        command("emptiness-1", DisruptionPhase.SUCCEEDED),
    )

    assert (
        str(stages.summarize_consolidation(view))
        == "consolidation: 2 commands save 0.5 USD/h and moved 6 pods"
    )
    assert stages.summarize_consolidation(View()) == stages.ConsolidationSummary()
