"""Finds, creates and deletes the IAM instance profile for a node class that names a role.

The classes of a cluster share one profile per role. It is not changed or deleted while an instance
has it, because the instance would lose its credentials. An unused one is deleted, because IAM
refuses to delete a role that a profile holds.
"""

import asyncio
import hashlib
import math
from typing import Any

from unmoor.cloud.aws.client import AwsClient
from unmoor.cloud.aws.errors import AwsError
from unmoor.cloud.aws.infra_policy import PROFILE_PATH_PREFIX
from unmoor.cloud.aws.instances import Instances
from unmoor.cloud.aws.launch_templates import UNUSED_TTL_S
from unmoor.cloud.plugins import CloudContext

_ALREADY_DONE = {
    "CreateInstanceProfile": "EntityAlreadyExists",
    # A profile holds one role, and its name determines which.
    "AddRoleToInstanceProfile": "LimitExceeded",
    "RemoveRoleFromInstanceProfile": "NoSuchEntity",
    "DeleteInstanceProfile": "NoSuchEntity",
}
"""The error code with which each operation reports that there is nothing left to do."""


def build_name(region: str, cluster: str, role: str) -> str:
    """The name depends on the region, because IAM is global and cluster names are not."""
    digest = hashlib.sha256(f"{region}/{cluster}/{_role_name(role)}".encode()).hexdigest()
    return f"unmoor_{cluster}_{digest[:16]}"


async def list_for_role(client: AwsClient, role: str) -> tuple[str, ...] | None:
    """Return the names of the profiles that hold a role, or None if the role does not exist."""
    try:
        profiles = await client.paginate(
            "iam:ListInstanceProfilesForRole", "InstanceProfiles", RoleName=_role_name(role)
        )
    except AwsError as error:
        if error.code == "NoSuchEntity":
            return None
        raise
    return tuple(sorted(profile["InstanceProfileName"] for profile in profiles))


class InstanceProfiles:
    """Creates the cluster's instance profiles on demand, and deletes the unused ones."""

    def __init__(self, client: AwsClient, context: CloudContext, instances: Instances) -> None:
        self._client = client
        self._context = context
        self._clock = context.clock
        self._instances = instances
        self._used_at: dict[str, float] = {}
        self._deleted: set[str] = set()
        self._lock = asyncio.Lock()

    def keep(self, name: str) -> None:
        """Protect a profile from deletion for UNUSED_TTL_S."""
        self._used_at[name] = self._clock.now().mono

    async def ensure(self, name: str, role: str, cluster: str, *, is_listed: bool) -> None:
        """Create the profile with its role, unless discovery has listed it and it still exists."""
        self.keep(name)
        async with self._lock:
            if is_listed and name not in self._deleted:
                return
            await self._call("CreateInstanceProfile", name, Path=_path(cluster))
            await self._call("AddRoleToInstanceProfile", name, RoleName=_role_name(role))
            self._deleted.discard(name)

    async def delete_unused(self, cluster: str) -> None:
        """Delete the profiles that no instance has, nothing names, and no launch used lately."""
        profiles = await self._client.paginate(
            "iam:ListInstanceProfiles", "InstanceProfiles", PathPrefix=_path(cluster)
        )
        for profile in profiles:
            name, roles = profile["InstanceProfileName"], [r["RoleName"] for r in profile["Roles"]]
            # A cluster of the same name in another region has the same path, but other names.
            is_own = all(name == build_name(self._client.region, cluster, role) for role in roles)
            # Without a role, the name proves nothing: the other cluster may be creating it.
            is_own = is_own and bool(roles or name in self._deleted)
            if not is_own or profile["Path"] != _path(cluster):
                continue
            if await self._instances.uses_profile(profile["Arn"]):
                continue
            async with self._lock:
                if self._is_named(name):
                    self.keep(name)
                if self._clock.now().mono < self._used_at.get(name, -math.inf) + UNUSED_TTL_S:
                    continue
                self._deleted.add(name)
                for role in roles:
                    await self._call("RemoveRoleFromInstanceProfile", name, RoleName=role)
                await self._call("DeleteInstanceProfile", name)

    def _is_named(self, name: str) -> bool:
        """Return whether a node class or the settings choose the profile by its name."""
        named = (node_class.spec.instance_profile for node_class in self._context.node_classes())
        return name in {*named, self._context.settings().aws.default_instance_profile}

    async def _call(self, operation: str, name: str, **parameters: Any) -> None:
        try:
            await self._client.call(f"iam:{operation}", InstanceProfileName=name, **parameters)
        except AwsError as error:
            if error.code != _ALREADY_DONE[operation]:
                raise


def _path(cluster: str) -> str:
    return f"{PROFILE_PATH_PREFIX}{cluster}/"


def _role_name(role: str) -> str:
    """Remove the role's path, which IAM calls do not accept."""
    return role.rpartition("/")[2]
