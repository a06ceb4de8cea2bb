"""Builds the CreateFleet requests for one NodeClaim. Pure: nothing is sent from here."""

from collections.abc import Iterator, Mapping, Sequence
from math import inf

import msgspec

from unmoor.cloud import offering_selection
from unmoor.cloud.aws import launch_templates, tags, user_data
from unmoor.cloud.aws.cluster import ClusterInfo
from unmoor.cloud.aws.launch_templates import LaunchTemplate, SharedSettings
from unmoor.cloud.catalog.ec2_specs import EFA
from unmoor.engine.scheduling.instance_selection import (
    MAX_INSTANCE_TYPES,
    OfferingChoice,
    is_exotic,
)
from unmoor.model import names, resources
from unmoor.model.cloudprovider.node_model import resolve_kubelet
from unmoor.model.cloudprovider.types import InstanceType, LaunchRequest, OfferingName
from unmoor.model.config.settings import AWSSettings
from unmoor.model.core.meta import JSON
from unmoor.model.karpenter.discovery import Selection
from unmoor.model.karpenter.ec2 import Subnet
from unmoor.model.karpenter.node_class import EC2_NODE_CLASS
from unmoor.model.requirement import RequirementError, Requirements
from unmoor.runtime.ports import CloudError

MAX_TEMPLATE_CONFIGS = 50
MAX_TAGS = 50
MAX_TAG_KEY_CHARS = 127
MAX_TAG_VALUE_CHARS = 256
_FIRST_EFA_CARD = {"p6-b300": 1}
"""The instance families whose first network card has no EFA, which EC2's API does not report."""


class LaunchInputs(msgspec.Struct, frozen=True, kw_only=True):
    """The inputs of a launch. ``types`` are resolved for its node class; ``subnets`` is keyed by
    zone.

    ``has_own_prices`` means that the user supplied prices, so EC2 cannot rank the offerings.
    """

    request: LaunchRequest
    types: tuple[InstanceType, ...]
    selection: Selection
    subnets: Mapping[str, Subnet]
    cluster: ClusterInfo
    aws: AWSSettings
    instance_profile: str
    has_own_prices: bool = False


class FleetRequest(msgspec.Struct, frozen=True, kw_only=True):
    """One CreateFleet call, without its client token.

    ``overrides`` maps each offering to the launch template override that requests it.
    """

    capacity_type: str
    parameters: JSON
    templates: tuple[LaunchTemplate, ...]
    overrides: Mapping[OfferingName, JSON]
    security_groups: tuple[str, ...]


def plan_fleets(inputs: LaunchInputs) -> list[FleetRequest]:
    """Return the fleets to try in order: spot, then on-demand. Raises CloudError("invalid")."""
    choices = _select(inputs)
    on_demand = [option for option in choices if option.offering.capacity_type == names.ON_DEMAND]
    cap = min((option.sort_key[0] for option in on_demand), default=inf)
    spot = [c for c in choices if c.offering.capacity_type == names.SPOT and c.sort_key[0] <= cap]
    return [_build(inputs, _cheapest_types(group)) for group in (spot, on_demand) if group]


def _select(inputs: LaunchInputs) -> list[OfferingChoice]:
    """Return the launchable offerings, cheapest first."""
    request = inputs.request
    try:
        choices = [
            option
            for option in offering_selection.find_matching_offerings(inputs.types, request)
            if option.offering.is_available and option.offering.zone in inputs.subnets
        ]
    except RequirementError as error:
        raise CloudError("invalid", str(error)) from None
    if not choices:
        rendered = resources.render(request.requests)
        requests = ",".join(f"{name}={amount}" for name, amount in rendered.items())
        raise CloudError(
            "invalid",
            f"no instance type meets the requirements, fits {requests or 'a node'} "
            f"and has an image and a subnet in {request.node_class.subject}; "
            "widen the requirements or the selectors",
        )
    # Both filters are preferences: each is dropped if it would leave nothing to launch.
    avoided = frozenset(request.avoid)
    choices = [option for option in choices if option.name not in avoided] or choices
    choices = [option for option in choices if not is_exotic(option.type)] or choices
    return sorted(choices, key=lambda option: option.sort_key)


def _cheapest_types(choices: Sequence[OfferingChoice]) -> list[OfferingChoice]:
    kept = list(dict.fromkeys(option.type.name for option in choices))[:MAX_INSTANCE_TYPES]
    return [option for option in choices if option.type.name in kept]


def _build(inputs: LaunchInputs, choices: Sequence[OfferingChoice]) -> FleetRequest:
    request, capacity_type = inputs.request, choices[0].offering.capacity_type
    templates: dict[str, LaunchTemplate] = {}
    by_template: dict[str, list[JSON]] = {}
    overrides: dict[OfferingName, JSON] = {}
    for rank, (option, name, template) in enumerate(_with_templates(inputs, choices)):
        if name not in by_template and len(by_template) == MAX_TEMPLATE_CONFIGS:
            continue
        override: JSON = {
            "InstanceType": option.type.name,
            "SubnetId": inputs.subnets[option.offering.zone].id,
            "AvailabilityZone": option.offering.zone,
        }
        if template is not None:
            templates[name] = template
            override["ImageId"] = template.data["ImageId"]
        # EC2 knows only its own prices, so any other order must be given as priorities.
        if inputs.has_own_prices:
            override["Priority"] = float(rank)
        overrides[option.name] = override
        by_template.setdefault(name, []).append(override)
    own_tags = {tags.NODE_CLAIM: request.node_claim, tags.LAUNCH_TOKEN: request.token}
    if request.node_class.kind == EC2_NODE_CLASS:
        own_tags[names.NODE_CLAIM_TAG] = request.node_claim
    instance_tags = {"Name": request.node_claim} | _shared_tags(inputs) | own_tags
    _check_tags(instance_tags, request.node_class.subject)
    parameters = {
        "Type": "instant",
        "LaunchTemplateConfigs": [
            {
                "LaunchTemplateSpecification": {"LaunchTemplateName": name, "Version": "$Latest"},
                "Overrides": rows,
            }
            for name, rows in by_template.items()
        ],
        "TargetCapacitySpecification": {
            "TotalTargetCapacity": 1,
            "DefaultTargetCapacityType": capacity_type,
        },
        "TagSpecifications": tags.specifications(["instance", "volume", "fleet"], instance_tags),
        **_allocation_strategy(capacity_type, has_own_prices=inputs.has_own_prices),
        **({"Context": request.node_class.context} if request.node_class.context else {}),
    }
    return FleetRequest(
        capacity_type=capacity_type,
        parameters=parameters,
        templates=tuple(templates.values()),
        overrides=overrides,
        security_groups=tuple(group.id for group in inputs.selection.security_groups),
    )


def _allocation_strategy(capacity_type: str, *, has_own_prices: bool) -> JSON:
    if capacity_type == names.SPOT:
        name = "capacity-optimized-prioritized" if has_own_prices else "price-capacity-optimized"
        return {"SpotOptions": {"AllocationStrategy": name}}
    name = "prioritized" if has_own_prices else "lowest-price"
    return {"OnDemandOptions": {"AllocationStrategy": name}}


def _with_templates(
    inputs: LaunchInputs, choices: Sequence[OfferingChoice]
) -> Iterator[tuple[OfferingChoice, str, LaunchTemplate | None]]:
    """Yield each offering with its launch template's name and content.

    The content is None if the user manages the launch template.
    """
    request, capacity_type = inputs.request, choices[0].offering.capacity_type
    node_class = request.node_class
    if node_class.launch_template:
        yield from ((option, node_class.launch_template, None) for option in choices)
        return
    shared = _shared_settings(inputs)
    images = [(Requirements.from_api(ami.requirements), ami.id) for ami in inputs.selection.images]
    # The kubelet registers with the taints. Copying them to the node again would restore a startup
    # taint that was removed in the meantime.
    node_labels = {names.CAPACITY_TYPE: capacity_type, names.DO_NOT_SYNC_TAINTS: names.TRUE}
    built: dict[bytes, tuple[str, LaunchTemplate]] = {}
    for option in choices:
        labels = request.labels | option.type.labels
        image = next((ami for requirements, ami in images if requirements.allows(labels)), "")
        if not image:
            continue
        kubelet = resolve_kubelet(option.type, node_class, inputs.aws)
        max_pods = option.type.capacity[resources.PODS]
        efa_cards = _list_efa_cards(option.type) if request.requests.get(EFA) else ()
        if (key := msgspec.json.encode((image, kubelet, max_pods, efa_cards))) not in built:
            text = user_data.render(
                msgspec.structs.replace(node_class, kubelet=kubelet),
                inputs.cluster,
                labels=request.labels | node_labels,
                taints=request.taints,
                max_pods=max_pods,
            )
            template = launch_templates.build(shared, image, text, capacity_type, efa_cards)
            built[key] = template.name, template
        yield option, *built[key]


def _list_efa_cards(instance_type: InstanceType) -> tuple[int, ...]:
    """Return the indexes of the network cards that can have an Elastic Fabric Adapter."""
    sheet = instance_type.data_sheet
    first = _FIRST_EFA_CARD.get(instance_type.labels.get(names.INSTANCE_FAMILY, ""), 0)
    return tuple(range(first, first + (sheet.devices.get(EFA, 0) if sheet else 0)))


def _shared_settings(inputs: LaunchInputs) -> SharedSettings:
    node_class = inputs.request.node_class
    if not inputs.instance_profile:
        raise CloudError(
            "invalid",
            f"{node_class.subject}: spec.instanceProfile is not set; set it, or set "
            "aws.defaultInstanceProfile",
        )
    tenancy = inputs.request.labels.get(names.INSTANCE_TENANCY, names.DEFAULT_TENANCY)
    if tenancy not in names.TENANCIES:
        raise CloudError(
            "invalid",
            f"the label {names.INSTANCE_TENANCY} of {inputs.request.node_claim} is {tenancy!r}; "
            f"set it to {' or '.join(names.TENANCIES)} in its NodePool",
        )
    return SharedSettings(
        node_class=node_class,
        instance_profile=inputs.instance_profile,
        security_groups=[group.id for group in inputs.selection.security_groups],
        tags=_shared_tags(inputs),
        is_ipv6=inputs.cluster.is_ipv6,
        is_dedicated=tenancy == names.DEDICATED_TENANCY,
    )


def _shared_tags(inputs: LaunchInputs) -> dict[str, str]:
    """Later sources take precedence, so a user's tag never replaces an ownership tag."""
    request = inputs.request
    user_tags = inputs.aws.tags | request.node_class.tags
    owner_tags = request.tags | tags.ownership(request.cluster)
    if request.node_class.kind == EC2_NODE_CLASS:
        # Karpenter needs these to recognize the instance if the cluster is handed back to it.
        owner_tags[names.EC2_NODE_CLASS] = request.node_class.name
        owner_tags[names.EKS_CLUSTER_TAG] = request.cluster
    return user_tags | owner_tags


def _check_tags(instance_tags: Mapping[str, str], node_class: str) -> None:
    location = f"{node_class}: spec.tags, or aws.tags"
    if len(instance_tags) > MAX_TAGS:
        excess = len(instance_tags) - MAX_TAGS
        problem = f"an instance would have {len(instance_tags)} tags, and EC2 allows {MAX_TAGS}"
        raise CloudError("invalid", f"{location}: {problem}; remove {excess}")
    for key, value in instance_tags.items():
        is_too_long = len(key) > MAX_TAG_KEY_CHARS or len(value) > MAX_TAG_VALUE_CHARS
        if is_too_long or key.lower().startswith("aws:"):
            raise CloudError(
                "invalid",
                f"{location}: EC2 rejects tag {key[:40]!r}; use a key of at most "
                f"{MAX_TAG_KEY_CHARS} characters without the prefix aws:, and a value of at most "
                f"{MAX_TAG_VALUE_CHARS}",
            )
