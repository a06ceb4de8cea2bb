"""How the nodes of a pool are built, independent of the API version that described it.

An AWSNodeTemplate with the pool's kubelet configuration converts to a NodeClass, and so does an
EC2NodeClass.
"""

from __future__ import annotations

import msgspec

from unmoor.model.kubelet import KubeletConfiguration
from unmoor.model.node_template import (
    DEFAULT_AMI_FAMILY,
    AWSNodeTemplate,
    BlockDeviceMapping,
    MetadataOptions,
)
from unmoor.model.selection import Wish, wish_of


class NodeClass(msgspec.Struct, frozen=True, kw_only=True):
    """Everything about a new node that does not follow from its instance type.

    ``selectors`` is None for a pool without a node template. ``launch_template`` names a launch
    template that the user manages.
    """

    name: str = ""
    ami_family: str = DEFAULT_AMI_FAMILY
    selectors: Wish | None = None
    kubelet: KubeletConfiguration = KubeletConfiguration()
    block_device_mappings: tuple[BlockDeviceMapping, ...] = ()
    instance_store_policy: str = ""
    user_data: str = ""
    instance_profile: str = ""
    tags: dict[str, str] = {}
    metadata_options: MetadataOptions = MetadataOptions()
    detailed_monitoring: bool = False
    context: str = ""
    launch_template: str = ""

    def __repr__(self) -> str:
        """Show the name only: user data often holds credentials."""
        return f"NodeClass({self.name!r})"


def from_template(
    template: AWSNodeTemplate | None, kubelet: KubeletConfiguration | None
) -> NodeClass:
    """Convert a node template and the kubelet configuration of a Provisioner or Machine."""
    kubelet = kubelet or KubeletConfiguration()
    if template is None:
        return NodeClass(kubelet=kubelet)
    spec = template.spec
    return NodeClass(
        name=template.name,
        ami_family=template.ami_family,
        selectors=wish_of(template),
        kubelet=kubelet,
        block_device_mappings=spec.block_device_mappings,
        user_data=spec.user_data or "",
        instance_profile=spec.instance_profile or "",
        tags=spec.tags,
        metadata_options=spec.metadata_options or MetadataOptions(),
        detailed_monitoring=bool(spec.detailed_monitoring),
        context=spec.context or "",
        launch_template=spec.launch_template or "",
    )
