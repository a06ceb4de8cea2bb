"""Renders the user data with which an instance joins the cluster.

The result depends on the arguments alone, because launch templates are named by a hash of it.
Errors never quote the user's user data, which often holds credentials.
"""

from collections.abc import Callable, Mapping, Sequence

from unmoor.cloud.aws.cluster import ClusterInfo
from unmoor.cloud.aws.user_data import al2, al2023, bottlerocket, windows
from unmoor.cloud.aws.user_data.config import JoinConfig, UserDataError, build_config
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.ec2 import CUSTOM_AMI_FAMILY
from unmoor.model.karpenter.launch_config import LaunchConfig
from unmoor.model.karpenter.user_data import MAX_BYTES, SIZE_REMEDY
from unmoor.runtime.ports import CloudError

_RENDERERS: Mapping[str, Callable[[JoinConfig, str], str]] = {
    "AL2023": al2023.render,
    "AL2": al2.render,
    "Bottlerocket": bottlerocket.render,
    "Windows2019": windows.render,
    "Windows2022": windows.render,
    "Windows2025": windows.render,
    CUSTOM_AMI_FAMILY: lambda _config, user_data: user_data,
}


def render(
    node_class: LaunchConfig,
    cluster: ClusterInfo,
    *,
    labels: Mapping[str, str],
    taints: Sequence[Taint],
    max_pods: int,
) -> str:
    """Return the user data as plain text, or raise ``CloudError("invalid", ...)``."""
    try:
        renderer = _find_renderer(node_class.ami_family)
        config = build_config(node_class, cluster, labels, taints, max_pods)
        user_data = renderer(config, node_class.user_data)
        _check_size(user_data, node_class.user_data)
    except UserDataError as error:
        owner = node_class.subject if node_class.name else "the node template"
        raise CloudError("invalid", f"{owner}: {error}") from None
    return user_data


def _find_renderer(family: str) -> Callable[[JoinConfig, str], str]:
    if family not in _RENDERERS:
        supported = ", ".join(name for name in _RENDERERS if name != CUSTOM_AMI_FAMILY)
        raise UserDataError(
            f"spec.amiFamily {family} is not supported; use one of {supported}, "
            "or Custom with an amiSelector and userData that joins the cluster"
        )
    return _RENDERERS[family]


def _check_size(rendered: str, user_data: str) -> None:
    size = len(rendered.encode())
    if size > MAX_BYTES:
        raise UserDataError(
            f"spec.userData ({len(user_data.encode()):,} bytes) gives {size:,} bytes of user data "
            f"and EC2 allows {MAX_BYTES:,}; {SIZE_REMEDY}"
        )
