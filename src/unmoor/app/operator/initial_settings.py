"""Reads the settings ConfigMap at startup, and reports one that is absent or misplaced."""

from contextlib import suppress
from http import HTTPStatus

import structlog

from unmoor.app.operator.permissions import Permission, review_access
from unmoor.errors import Failure
from unmoor.kube.client import KubeApi
from unmoor.model import kinds
from unmoor.model.config import settings
from unmoor.model.config.settings import Settings
from unmoor.runtime.ports import Api, ApiError, PortError, Query

log = structlog.get_logger()


async def read_initial_settings(api: Api, namespace: str, name: str) -> Settings:
    """Read the settings once; the controller then watches them and reports invalid values."""
    ref = kinds.CONFIG_MAPS.ref(name, namespace)
    try:
        body = await api.get(ref)
    except ApiError as error:
        if error.code == HTTPStatus.FORBIDDEN:
            raise Failure(
                f"cannot read the settings ({error.message}): grant get, list and watch on {ref}, "
                "or check --namespace and --settings-name"
            ) from None
        if not error.is_not_found(ref):
            raise
        log.info(
            "settings ConfigMap not found, using defaults",
            configmap=f"{namespace}/{name}",
            remedy="if your settings are elsewhere, pass --namespace or --settings-name",
        )
        return Settings()
    initial_settings, _ = settings.read(body.get("data") or {})
    return initial_settings


async def log_misplaced_settings(api: KubeApi, namespace: str, name: str) -> None:
    """Warn of unmoor's settings in ConfigMaps of that name in other namespaces."""
    # A user's kubeconfig often allows this. The chart's role does not, and a denied request would
    # show up in audit logs.
    if not await review_access(api, Permission("list", kinds.CONFIG_MAPS)):
        return
    with suppress(PortError):
        page = await api.list(kinds.CONFIG_MAPS, Query(fields=f"metadata.name={name}"))
        for found in page.items:
            if found.namespace != namespace and settings.has_own_keys(found.data):
                log.warning(
                    "settings in another namespace are ignored",
                    configmap=f"{found.namespace}/{name}",
                    remedy=f"move them to {namespace}, or pass --namespace {found.namespace}",
                )
