"""Builds a client from a kubeconfig, and queries the identity that the server sees."""

import json
import random
from collections.abc import Mapping
from datetime import timedelta
from pathlib import Path
from typing import Any

from tests.support.controlplane import ControlPlane
from unmoor.kube.client import KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.kube.request import ApiRequest
from unmoor.model.moment import Moment
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Clock


class OffsetClock(SystemClock):
    """The system clock, ahead by ``ahead_s``."""

    ahead_s = 0.0

    def now(self) -> Moment:
        now = super().now()
        ahead = timedelta(seconds=self.ahead_s)
        return Moment(wall=now.wall + ahead, mono=now.mono + self.ahead_s)


def make_client(
    plane: ControlPlane,
    file: Path,
    user: Mapping[str, Any],
    clock: Clock,
    environ: Mapping[str, str] = {},
    **cluster: Any,
) -> KubeApi:
    cluster_entry = {"server": plane.url, "certificate-authority": str(plane.ca_file)} | cluster
    content = {
        "clusters": [{"name": "real", "cluster": cluster_entry}],
        "users": [{"name": "us", "user": dict(user)}],
        "contexts": [{"name": "real", "context": {"cluster": "real", "user": "us"}}],
        "current-context": "real",
    }
    file.write_text(json.dumps(content))
    rest_config = config_loader.load(path=str(file), environ=environ)
    return KubeApi(rest_config, clock=clock, random=random.Random(1))


async def get_user_info(api: KubeApi) -> dict[str, Any]:
    """Return the user info of a SelfSubjectReview."""
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}
    request = ApiRequest(
        method="POST",
        path="/apis/authentication.k8s.io/v1/selfsubjectreviews",
        body=json.dumps(review).encode(),
    )
    user_info: dict[str, Any] = (await api._request_json(request))["status"]["userInfo"]
    return user_info


async def get_username(api: KubeApi) -> str:
    username: str = (await get_user_info(api))["username"]
    return username
