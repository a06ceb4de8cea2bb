"""Finds the images of an AMI family through SSM, and those of selectors through EC2."""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime

from unmoor.cloud.aws import filters, tags
from unmoor.cloud.aws.client import AwsClient
from unmoor.cloud.aws.errors import AwsError
from unmoor.cloud.catalog.ec2_specs import ARCHITECTURES
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.karpenter.discovery import LATEST, NAME_KEY, OWNERS_KEY, SSM_KEY
from unmoor.model.karpenter.ec2 import AMI
from unmoor.model.requirement import DOES_NOT_EXIST, EXISTS, IN, NodeSelectorRequirement
from unmoor.runtime.ports import CloudError

DEFAULT_OWNERS = "self,amazon"
"""Restricts a search by name, because any account can publish an image under any name."""

_GPU_COUNT = f"{names.INSTANCE_LABEL_PREFIX}gpu-count"
_ACCELERATOR_COUNT = f"{names.INSTANCE_LABEL_PREFIX}accelerator-count"
_VARIANTS = {
    "standard": (
        NodeSelectorRequirement(key=_GPU_COUNT, operator=DOES_NOT_EXIST),
        NodeSelectorRequirement(key=_ACCELERATOR_COUNT, operator=DOES_NOT_EXIST),
    ),
    "nvidia": (NodeSelectorRequirement(key=_GPU_COUNT, operator=EXISTS),),
    "neuron": (NodeSelectorRequirement(key=_ACCELERATOR_COUNT, operator=EXISTS),),
    "any": (),
}

_EKS = "/aws/service/eks/optimized-ami/{version}/amazon-linux-%s/recommended/image_id"
_BOTTLEROCKET = "/aws/service/bottlerocket/aws-k8s-{version}%s/latest/image_id"
_WINDOWS = (
    "/aws/service/ami-windows-latest/"
    "Windows_Server-%s-English-Core-EKS_Optimized-{version}/image_id"
)
FAMILY_PARAMETERS: Mapping[str, tuple[tuple[str, str, str], ...]] = {
    "AL2023": (
        ("amd64", "standard", _EKS % "2023/x86_64/standard"),
        ("amd64", "nvidia", _EKS % "2023/x86_64/nvidia"),
        ("amd64", "neuron", _EKS % "2023/x86_64/neuron"),
        ("arm64", "standard", _EKS % "2023/arm64/standard"),
        ("arm64", "nvidia", _EKS % "2023/arm64/nvidia"),
    ),
    "AL2": (
        ("amd64", "standard", _EKS % "2"),
        ("amd64", "nvidia", _EKS % "2-gpu"),
        ("amd64", "neuron", _EKS % "2-gpu"),
        ("arm64", "standard", _EKS % "2-arm64"),
    ),
    "Bottlerocket": (
        ("amd64", "standard", _BOTTLEROCKET % "/x86_64"),
        ("amd64", "nvidia", _BOTTLEROCKET % "-nvidia/x86_64"),
        ("amd64", "neuron", _BOTTLEROCKET % "/x86_64"),
        ("arm64", "standard", _BOTTLEROCKET % "/arm64"),
        ("arm64", "nvidia", _BOTTLEROCKET % "-nvidia/arm64"),
    ),
    "Windows2019": (("amd64", "any", _WINDOWS % "2019"),),
    "Windows2022": (("amd64", "any", _WINDOWS % "2022"),),
    "Windows2025": (("amd64", "any", _WINDOWS % "2025"),),
}
"""Architecture, variant and SSM parameter. A family's variants do not overlap, so an instance type
whose variant is missing gets no image instead of another variant's."""


def check_family(family: str) -> None:
    if family not in FAMILY_PARAMETERS:
        raise CloudError(
            "invalid",
            f"spec.amiFamily {family} has no default images; "
            "set spec.amiSelector with amiFamily Custom, or use AL2023 or Bottlerocket",
        )


async def find_by_family(
    client: AwsClient, family: str, version: str, release: str = LATEST
) -> tuple[AMI, ...]:
    """Return the image of each variant that a release has for a Kubernetes version."""
    if not version:
        raise CloudError(
            "failed",
            f"spec.amiFamily {family} needs the cluster's Kubernetes version, which is unknown; "
            "check aws.clusterName and eks:DescribeCluster, or set spec.amiSelector",
        )
    variants = FAMILY_PARAMETERS[family]
    image_ids: dict[str, str] = {}
    # Several variants can share a parameter, which is then read only once.
    for parameter in dict.fromkeys(parameter for _, _, parameter in variants):
        name = _pin_release(parameter.format(version=version), version, release)
        if image_id := await _get_parameter(client, name):
            image_ids[parameter] = image_id
    if not image_ids and family == "AL2" and release == LATEST:
        raise CloudError(
            "invalid",
            f"spec.amiFamily AL2 (the default) has no images for Kubernetes {version}, "
            "AWS published the last for 1.32; set spec.amiFamily to AL2023 or Bottlerocket",
        )
    if not image_ids:
        return ()
    described = await _describe(client, {"aws::ids": ",".join(sorted(set(image_ids.values())))})
    image_names = {image["ImageId"]: image.get("Name", "") for image in described}
    return tuple(
        AMI(
            id=image_ids[parameter],
            name=image_names[image_ids[parameter]],
            requirements=(_require(names.ARCH, arch), *_VARIANTS[variant]),
        )
        for arch, variant, parameter in variants
        if image_ids.get(parameter) in image_names
    )


def _pin_release(parameter: str, version: str, release: str) -> str:
    """Return the name of a release's SSM parameter, given that of the latest release."""
    if release == LATEST:
        return parameter
    if "/bottlerocket/" in parameter:
        return parameter.replace("/latest/", f"/{release.removeprefix('v')}/")
    variant = parameter.partition("/amazon-linux-")[2].partition("/recommended/")[0]
    if variant.startswith("2023/"):
        image = f"node-al{variant.replace('/', '-')}"
    else:
        image = f"{variant.removeprefix('2')}-node".removeprefix("-")
    return parameter.replace("/recommended/", f"/amazon-eks-{image}-{version}-{release}/")


async def find_by_selectors(
    client: AwsClient, selectors: Sequence[Mapping[str, str]], now: datetime, *, reads_tags: bool
) -> tuple[AMI, ...]:
    """Return the best image for each set of requirements: not deprecated first, then newest."""

    def rank(image: JSON) -> tuple[bool, str, str, str]:
        deprecated_at = image.get("DeprecationTime")
        is_current = not deprecated_at or datetime.fromisoformat(deprecated_at) > now
        return is_current, image.get("CreationDate", ""), image.get("Name", ""), image["ImageId"]

    best: dict[tuple[NodeSelectorRequirement, ...], AMI] = {}
    found = [image for selector in selectors for image in await _describe(client, selector)]
    for image in sorted(found, key=rank, reverse=True):
        if image.get("Architecture") in ARCHITECTURES:
            reqs = tuple(_read_requirements(image if reads_tags else image | {"Tags": ()}))
            best.setdefault(
                reqs, AMI(id=image["ImageId"], name=image.get("Name", ""), requirements=reqs)
            )
    return tuple(best.values())


async def _get_parameter(client: AwsClient, name: str) -> str:
    try:
        response = await client.call("ssm:GetParameter", Name=name)
    except AwsError as error:
        if error.code == "ParameterNotFound":
            return ""
        raise
    return str(response["Parameter"]["Value"])


async def _describe(client: AwsClient, selector: Mapping[str, str]) -> list[JSON]:
    ids_and_tags = dict(selector)
    if parameter := ids_and_tags.pop(SSM_KEY, ""):
        image_id = await _get_parameter(client, parameter)
        if not image_id.startswith("ami-"):
            return []
        ids_and_tags["aws::ids"] = image_id
    # Tags are private to an account, so a search by tags needs no default owners.
    owners = ids_and_tags.pop(OWNERS_KEY, "") or (DEFAULT_OWNERS if NAME_KEY in selector else "")
    available = {"Name": "state", "Values": ["available"]}
    parameters = {"Owners": filters.split_list(owners)} if owners else {}
    return await filters.describe(
        client, "image", ids_and_tags, available, IncludeDeprecated=True, **parameters
    )


def _read_requirements(image: JSON) -> Iterator[NodeSelectorRequirement]:
    """Yield the image's architecture, and its tags that are well-known labels."""
    yield _require(names.ARCH, ARCHITECTURES[image["Architecture"]])
    image_tags = tags.from_api(image.get("Tags", ()))
    labels = {names.normalize_label(key): value for key, value in sorted(image_tags.items())}
    for key, value in sorted(labels.items()):
        if key in names.WELL_KNOWN_LABELS and key != names.ARCH:
            yield _require(key, value)


def _require(key: str, value: str) -> NodeSelectorRequirement:
    return NodeSelectorRequirement(key=key, operator=IN, values=(value,))
