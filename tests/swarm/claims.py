"""Pods with resource claims, in some of the swarm runs on karpenter.sh/v1."""

from contextlib import suppress
from random import Random

from tests.swarm.scenario import APPS_NAMESPACE
from tests.swarm.user_actions import UserClient
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.controllers.devices import build_slice

COVERAGE_POINT = "claims submitted"
DRIVER = "gpu.example.com"
SELECTORS = (
    f"device.attributes['{DRIVER}'].index < 8",
    f"cel.bind(own, device.attributes['{DRIVER}'], !has(own.profile))",
)
"""Each accepts every device, so the claims compete for the same ones."""


def has_claims(seed: int) -> bool:
    return Random(f"swarm/resource claims/{seed}").randrange(3) == 0


class ClaimSubmitter:
    """Gives each instance type some devices, and runs Deployments whose pods claim them."""

    def __init__(self, user: UserClient, seed: int) -> None:
        self._user, self._rng = user, Random(f"swarm/devices/{seed}")
        self._selector_rng = Random(f"swarm/device selectors/{seed}")
        self._types: set[str] = set()
        self.submitted = 0

    async def run(self) -> None:
        spec = {"selectors": [{"cel": {"expression": f"device.driver == '{DRIVER}'"}}]}
        await self._user.apply(fixtures.manifest(kinds.DEVICE_CLASSES, DRIVER, spec))
        while True:
            with suppress(ApiError):
                await self._install_drivers()
                if self._types and not self.submitted:
                    for index in range(self._rng.randint(1, 3)):
                        await self._deploy(f"gpu{index}")
            await self._user.clock.sleep(60.0)

    async def _install_drivers(self) -> None:
        """Publish devices on the first node of each type. The simulated driver copies them."""
        for node in (await self._user.api.list(kinds.NODES)).items:
            type_name = node.metadata.labels.get(names.INSTANCE_TYPE, "")
            if type_name and type_name not in self._types:
                self._types.add(type_name)
                devices = [
                    {"name": f"gpu-{index}", "attributes": {"index": {"int": index}}}
                    for index in range(self._rng.randint(2, 3))
                ]
                pool = {"generation": 1, "resourceSliceCount": 1}
                spec = {"driver": DRIVER, "pool": pool, "devices": devices}
                await self._user.apply(build_slice(node, spec))

    async def _deploy(self, name: str) -> None:
        exactly: JSON = {"deviceClassName": DRIVER, "count": self._rng.randint(1, 2)}
        if self._selector_rng.randrange(2):
            exactly["selectors"] = [{"cel": {"expression": self._selector_rng.choice(SELECTORS)}}]
        devices: JSON = {"requests": [{"name": "gpu", "exactly": exactly}]}
        if self._rng.randrange(4) == 0:
            devices["constraints"] = [{"matchAttribute": f"{DRIVER}/index"}]
        claims = [{"name": "gpu", "resourceClaimTemplateName": name}]
        pod = fixtures.pod_template(name, {}, resourceClaims=claims)
        replicas = self._rng.randint(2, 4)
        await self._user.apply(
            fixtures.manifest(
                kinds.CLAIM_TEMPLATES, name, {"spec": {"devices": devices}}, APPS_NAMESPACE
            ),
            fixtures.workload(kinds.DEPLOYMENTS, name, APPS_NAMESPACE, pod, replicas=replicas),
        )
        self.submitted += 1
