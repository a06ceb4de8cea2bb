"""Shutdown configuration flags shared by ``agent``, ``explain`` and ``check``."""

import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from unmoor.app.cli.options import DURATION
from unmoor.errors import Failure
from unmoor.reports import terminal
lazy from unmoor.analysis.shutdown_preview import ShutdownOverrides
lazy from unmoor.app.agent.options import ConfigOptions, load_config

_OPTIONS = (
    click.option(
        "--config",
        "config_file",
        type=click.Path(path_type=Path),
        metavar="FILE",
        help="A KubeletConfiguration with the shutdown fields.",
    ),
    click.option(
        "--config-dir",
        type=click.Path(path_type=Path),
        metavar="DIRECTORY",
        help="Drop-ins (*.conf) that override --config, as for the kubelet. The next four flags "
        "override both.",
    ),
    click.option(
        "--shutdown-grace-period",
        "period",
        default="",
        metavar="DURATION",
        help="The total time to delay a shutdown. Without any period, it is not delayed.",
    ),
    click.option(
        "--shutdown-grace-period-critical-pods",
        "critical_period",
        default="",
        metavar="DURATION",
        help="The part of the grace period that is reserved for critical pods.",
    ),
    click.option(
        "--shutdown-grace-period-by-pod-priority",
        "by_priority",
        default="",
        metavar="PRIORITY=SECONDS,...",
        help="One phase per priority, instead of the two periods.",
    ),
    click.option(
        "--feature-gates",
        default="",
        metavar="NAME=BOOL,...",
        help="GracefulNodeShutdown and GracefulNodeShutdownBasedOnPodPriority; both default to on.",
    ),
)
_LIMIT_OPTION = click.option(
    "--inhibit-delay-max",
    "limit_s",
    type=DURATION,
    metavar="DURATION",
    help="Override logind's InhibitDelayMaxSec as reported by the node's agent.",
)


def config_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the configuration flags, with parameter names that match ``ConfigOptions``."""
    for option in reversed(_OPTIONS):
        option(function)
    return function


def override_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the configuration flags and logind's limit as one parameter, ``overrides``."""

    @functools.wraps(function)
    def command(*args: Any, limit_s: float | None, **kwargs: Any) -> Any:
        flags = {name: kwargs.pop(name) for name in ConfigOptions.__struct_fields__}
        parsed = load_config(ConfigOptions(**flags))
        if parsed.errors:
            raise Failure(parsed.errors[0], (*parsed.errors[1:], *parsed.warnings))
        for warning in parsed.warnings:
            terminal.echo(f"unmoor: {warning}", err=True)
        overrides = ShutdownOverrides(parsed.config if any(flags.values()) else None, limit_s)
        return function(*args, overrides=overrides, **kwargs)

    return config_options(_LIMIT_OPTION(command))
