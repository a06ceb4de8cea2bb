"""Cluster-wide settings from the ``karpenter-global-settings`` ConfigMap.

Karpenter's keys and defaults, plus the groups ``unmoor.*`` and ``cadence.*``. Changes apply without
a restart, except for ``STARTUP_KEYS``. An invalid value must not stop a running controller: it is
reported, and the key keeps its last valid value. A removed key returns to its default.
"""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Meta

from unmoor.model.moment import MINUTE

MIN_ASSUME_ROLE_S = 15 * MINUTE


class AWSSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The ``aws.*`` keys."""

    assume_role_arn: Annotated[str, Meta(description="the role to act as")] = ""
    assume_role_duration_s: Annotated[
        float, Meta(description="how long a session of that role lasts; at least 15m")
    ] = MIN_ASSUME_ROLE_S
    cluster_ca_bundle: Annotated[str, Meta(description="given to nodes that join")] = ""
    cluster_name: Annotated[str, Meta(description="marks instances as this cluster's")] = ""
    cluster_endpoint: Annotated[
        str, Meta(description="where nodes find the API server; empty, or an absolute URL")
    ] = ""
    default_instance_profile: Annotated[
        str, Meta(description="for node templates that name none")
    ] = ""
    enable_pod_eni: Annotated[bool, Meta(description="count pod network interfaces")] = False
    enable_eni_limited_pod_density: Annotated[
        bool, Meta(description="a node takes as many pods as it has addresses")
    ] = True
    isolated_vpc: Annotated[bool, Meta(description="do not refresh on-demand prices")] = False
    vm_memory_overhead_percent: Annotated[
        float, Meta(description="the share of memory that a machine keeps for itself")
    ] = 0.075
    interruption_queue_name: Annotated[
        str, Meta(description="where interruptions are announced; empty: nowhere")
    ] = ""
    tags: Annotated[
        dict[str, str], Meta(description="tags for every instance, as a JSON object")
    ] = msgspec.field(default_factory=dict)
    reserved_enis: Annotated[int, Meta(description="network interfaces that are not for pods")] = 0
