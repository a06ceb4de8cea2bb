"""User data for Windows: one PowerShell block that calls ``Start-EKSBootstrap.ps1``."""

import re

from unmoor.cloud.aws.user_data import kubelet_flags
from unmoor.cloud.aws.user_data.config import JoinConfig, UserDataError, drop_unset

_BOOTSTRAP = r'& "$env:ProgramFiles\Amazon\EKS\Start-EKSBootstrap.ps1"'
_BLOCK = re.compile(r"\s*<powershell>(.*)</powershell>\s*", re.DOTALL | re.IGNORECASE)
_TAG = re.compile(r"</?powershell>", re.IGNORECASE)
_SINGLE_QUOTE = re.compile("['\u2018-\u201b]")
"""PowerShell also ends a string at typographic quotes."""


def render(config: JoinConfig, user_data: str) -> str:
    """Put the user's script before the bootstrap script, which asks EKS for a missing endpoint or
    CA.
    """
    config.require("name")
    if config.uses_raid0:
        raise UserDataError("spec.instanceStorePolicy RAID0 does not work on Windows; remove it")
    options = {
        "-EKSClusterName": config.cluster.name,
        "-APIServerEndpoint": config.cluster.endpoint,
        "-Base64ClusterCA": config.cluster.ca_bundle,
        "-DNSClusterIP": kubelet_flags.format_dns(config).partition(",")[0],
        "-KubeletExtraArgs": kubelet_flags.format_all(config),
    }
    arguments = [f"{name} {_quote(str(value))}" for name, value in drop_unset(options).items()]
    lines = ["<powershell>", _unwrap(user_data), " ".join([_BOOTSTRAP, *arguments])]
    return "\n".join(filter(None, lines)) + "\n</powershell>\n"


def _unwrap(user_data: str) -> str:
    script = match[1] if (match := _BLOCK.fullmatch(user_data)) else user_data
    if _TAG.search(script):
        raise UserDataError(
            "spec.userData has text outside a single <powershell> block; "
            "give the PowerShell script alone, without tags"
        )
    # The blank line ends a last statement that has a line continuation.
    return f"{script.strip()}\n" if script.strip() else ""


def _quote(text: str) -> str:
    literal = "'" + _SINGLE_QUOTE.sub(r"\g<0>\g<0>", text) + "'"
    if not _TAG.search(literal):
        return literal
    # The launch agent finds <powershell> tags even inside quotes, so split them in two.
    return "(" + _TAG.sub(lambda tag: f"<' + '{tag[0][1:]}", literal) + ")"
