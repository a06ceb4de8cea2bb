"""Finds the pods that a command moves to a CPU architecture on which their image is untried.

The cluster does not show for which architectures an image was built. Only a pod that is ready or
has succeeded proves one, and a pod that the plan itself has moved proves nothing.
"""

from collections.abc import Iterable, Iterator, Sequence

from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import PlanMove, PlanRisk, RiskKind
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODES
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text


def find_risks(
    view: Projection, evictions: Iterable[tuple[Node, Pod]], moves: Sequence[PlanMove]
) -> Iterator[PlanRisk]:
    """``view`` must already have the command's replacements."""
    destinations, proven = {move.pod: move.to for move in moves}, dict[str, set[str]]()
    for source, pod in evictions:
        name = "/".join(pod.key)
        old, new = _get_arch(source), _get_arch(view.node(destinations.get(name, "")))
        if not (old and new) or old == new:
            continue
        if new not in proven:
            proven[new] = _list_working_images(view.original, new)
        if untried := [image for image in pod.images if image not in proven[new]]:
            message = (
                f"it moves from {old} to {new}, where no pod runs its image "
                f"{truncate_text(untried[0])}; unless the image supports that architecture, give "
                f"the workload the nodeSelector {names.ARCH}: {old}"
            )
            yield PlanRisk(RiskKind.NEW_ARCHITECTURE, name, message)


def _get_arch(node: Node | None) -> str:
    return node.metadata.labels.get(names.ARCH, "") if node else ""


def _list_working_images(view: View, arch: str) -> set[str]:
    nodes = (node for node in view.all(NODES).values() if _get_arch(node) == arch)
    pods = (pod for node in nodes for pod in view.pods_on(node.name))
    working = (pod for pod in pods if pod.is_ready or pod.status.phase == "Succeeded")
    return {image for pod in working for image in pod.images}
