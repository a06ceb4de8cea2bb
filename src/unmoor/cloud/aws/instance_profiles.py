"""Finds and creates the IAM instance profile for a node class that names a role.

The classes of a cluster share one profile per role. It is never changed or deleted, because
running instances would lose their credentials.
"""

from __future__ import annotations

import hashlib

from unmoor.cloud.aws.client import AwsClient
from unmoor.cloud.aws.errors import AwsError
from unmoor.cloud.aws.infra_policy import PROFILE_PATH_PREFIX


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


async def create(client: AwsClient, name: str, role: str, cluster: str) -> None:
    """Create the profile and add the role. Steps that were already done are no error."""
    path = f"{PROFILE_PATH_PREFIX}{cluster}/"
    for action, parameters, done_code in (
        ("iam:CreateInstanceProfile", {"Path": path}, "EntityAlreadyExists"),
        # A profile holds one role, and its name determines which.
        ("iam:AddRoleToInstanceProfile", {"RoleName": _role_name(role)}, "LimitExceeded"),
    ):
        try:
            await client.call(action, InstanceProfileName=name, **parameters)
        except AwsError as error:
            if error.code != done_code:
                raise


def _role_name(role: str) -> str:
    """Remove the role's path, which IAM calls do not accept."""
    return role.rpartition("/")[2]
