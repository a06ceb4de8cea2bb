"""User data for Amazon Linux 2: MIME with a script that calls ``bootstrap.sh``."""

import shlex

from unmoor.cloud.aws.user_data import kubelet_flags, mime
from unmoor.cloud.aws.user_data.config import JoinConfig, drop_unset


def render(config: JoinConfig, user_data: str) -> str:
    """Put the user's parts before the bootstrap script, which asks EKS for a missing endpoint or
    CA.
    """
    config.require("name")
    cluster = config.cluster
    options = {
        "--apiserver-endpoint": cluster.endpoint,
        "--b64-cluster-ca": cluster.ca_bundle,
        "--container-runtime": config.kubelet.container_runtime,
        "--dns-cluster-ip": kubelet_flags.format_dns(config),
        "--ip-family": "ipv6" if cluster.is_ipv6 else None,
        "--service-ipv6-cidr": cluster.service_cidr if cluster.is_ipv6 else None,
        "--local-disks": "raid0" if config.uses_raid0 else None,
        "--use-max-pods": "false",
        "--kubelet-extra-args": kubelet_flags.format_all(config),
    }
    lines = [
        shlex.join(["/etc/eks/bootstrap.sh", cluster.name]),
        *(shlex.join([name, str(value)]) for name, value in drop_unset(options).items()),
    ]
    script = "#!/bin/bash\n" + " \\\n  ".join(lines) + "\n"
    parts = mime.split(user_data, allow_node_config=False)
    return mime.join([*parts, mime.make_part(mime.SHELL_SCRIPT, script)])
