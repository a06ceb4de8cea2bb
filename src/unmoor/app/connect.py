"""Connects to a cluster and checks that the required CRDs are installed."""

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from http import HTTPStatus
from random import Random
from typing import Any

from unmoor.errors import Failure
from unmoor.kube.client import CredentialsUnavailable, KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.kinds import (
    DISRUPTIONS,
    MACHINES,
    NODE_CLAIMS,
    NODE_POOLS,
    PROVISIONERS,
    Resource,
)
from unmoor.runtime.ports import Api, ApiError, Clock, Unreachable
from unmoor.runtime.tasks import gather_in_order

APPLY_DISRUPTION_CRD = "unmoor crds --mode beside | kubectl apply -f -"
"""It suits every mode, since it leaves the CRDs of Karpenter alone."""


@asynccontextmanager
async def connect(kubeconfig: str, context: str, clock: Clock) -> AsyncIterator[KubeApi]:
    """Open a client for the selected kubeconfig context. Raises ConfigError."""
    rest_config = config_loader.load(path=kubeconfig, context=context)
    async with KubeApi(rest_config, clock=clock, random=Random()) as api:
        try:
            yield api
        except CredentialsUnavailable as error:
            # The error already names the source and the remedy.
            raise Failure(str(error)) from None
        except Unreachable as error:
            raise Failure(
                f"{rest_config.server}: {error}; check the server address in {rest_config.origin}"
            ) from None


async def detect_api(api: Api) -> KarpenterApi:
    """Return the version of Karpenter's API that the cluster uses.

    If both are served, it is v1 only if there is a NodePool and neither a Provisioner nor a
    Machine, so that installing the CRDs of v1 does not switch a running installation.
    """
    pools = await _has_objects(api, PROVISIONERS)
    if pools or (pools is not None and await _has_objects(api, MACHINES)):
        return KarpenterApi.V1ALPHA5
    node_pools = await _has_objects(api, NODE_POOLS)
    is_v1 = node_pools or (node_pools is not None and pools is None)
    return KarpenterApi.V1 if is_v1 else KarpenterApi.V1ALPHA5


async def _probe(api: Api, resource: Resource[Any]) -> bool:
    """Return whether an object of this kind exists.

    A failure here ends the process, so a request that got no response is sent once more.
    """
    try:
        page = await api.list(resource.raw(), limit=1)
    except CredentialsUnavailable:
        raise
    except Unreachable:
        page = await api.list(resource.raw(), limit=1)
    return bool(page.items)


async def _has_objects(api: Api, resource: Resource[Any]) -> bool | None:
    """Return whether an object of this kind exists, or None if it is not served to this user."""
    try:
        return await _probe(api, resource)
    except ApiError as error:
        if error.code in {HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN, HTTPStatus.UNAUTHORIZED}:
            return None
        raise


async def check_served(api: Api, resources: Iterable[Resource[Any]]) -> None:
    """Raise Failure, with a remedy, if the API server does not serve one of these kinds."""
    required = sorted(resources, key=lambda resource: resource.plural)
    served = await gather_in_order(is_served(api, resource) for resource in required)
    missing = [r for r, is_found in zip(required, served, strict=True) if not is_found]
    if missing:
        missing_names = ", ".join(f"{r.plural}.{r.group}/{r.version}" for r in missing)
        remedy = _describe_crd_remedy(required, missing)
        raise Failure(f"the API server does not serve {missing_names}: {remedy}")


def _describe_crd_remedy(required: list[Resource[Any]], missing: list[Resource[Any]]) -> str:
    """Return a remedy that cannot overwrite a CRD of Karpenter's, as ``kubectl apply`` would.

    Such a CRD may exist even if its kind is missing here, because it serves another version.
    """
    if missing == [DISRUPTIONS]:
        return f"install the CRD with `{APPLY_DISRUPTION_CRD}`"
    flag = " --api v1" if NODE_CLAIMS in required else ""
    remedy = (
        f"add the missing CRDs with `unmoor crds --mode standalone{flag} | kubectl create -f -`, "
        "which leaves existing ones as they are"
    )
    if NODE_CLAIMS in required and NODE_CLAIMS not in missing:
        return f"if Karpenter runs in this cluster, use --mode beside; otherwise {remedy}"
    return remedy


async def is_served(api: Api, resource: Resource[Any]) -> bool:
    try:
        await _probe(api, resource)
    except ApiError as error:
        if error.code == HTTPStatus.NOT_FOUND:
            return False
        if error.code == HTTPStatus.UNAUTHORIZED:
            raise Failure(
                f"the API server rejected the credentials ({error.message}): check the user in the "
                "kubeconfig"
            ) from None
        if error.code == HTTPStatus.FORBIDDEN:
            raise Failure(
                f"cannot list {resource.plural} ({error.message}): grant the permissions in "
                "deploy/rbac.yaml"
            ) from None
        raise
    return True
