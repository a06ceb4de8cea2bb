"""The options that locate a Prometheus server, and the client that they describe."""

from collections.abc import Callable
from typing import Any

import click

lazy from unmoor.app.operator import prometheus
lazy from unmoor.app.operator.prometheus import PrometheusClient
lazy from unmoor.runtime.ports import Unreachable


def prometheus_options(url_help: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Return a decorator that adds the options."""
    options = (
        click.option(
            "--prometheus-url",
            default="",
            metavar="URL",
            help=url_help,
        ),
        click.option(
            "--prometheus-token-file",
            default="",
            metavar="FILE",
            help=(
                "A file with a bearer token for --prometheus-url. It is read again for each query."
            ),
        ),
        click.option(
            "--prometheus-header",
            "prometheus_headers",
            multiple=True,
            metavar="'NAME: VALUE'",
            help="A header for --prometheus-url, such as Mimir's X-Scope-OrgID. May be repeated.",
        ),
        click.option(
            "--prometheus-headers-file",
            default="",
            metavar="FILE",
            help=(
                "A file with secret headers, one 'NAME: VALUE' per line. It is read again for "
                "each query."
            ),
        ),
    )

    def add_options(function: Callable[..., Any]) -> Callable[..., Any]:
        for option in reversed(options):
            function = option(function)
        return function

    return add_options


def build_prometheus_client(kwargs: dict[str, Any], timeout_s: float = 0.0) -> PrometheusClient:
    """Check and remove the flags. No message repeats a value, since it may hold a secret."""
    url, lines = kwargs.pop("prometheus_url"), kwargs.pop("prometheus_headers")
    token_file, file = kwargs.pop("prometheus_token_file"), kwargs.pop("prometheus_headers_file")
    for flag, value in (("token-file", token_file), ("header", lines), ("headers-file", file)):
        if value and not url:
            raise click.UsageError(f"--prometheus-{flag} needs --prometheus-url")
    if url and not prometheus.is_valid_url(url):
        raise click.UsageError(
            "--prometheus-url is invalid: use a URL such as http://prometheus.monitoring:9090, "
            "without credentials or a query; a token goes into --prometheus-token-file"
        )
    headers = dict(filter(None, map(prometheus.parse_header, lines)))
    if len(headers) < len(lines):
        raise click.UsageError(
            f"--prometheus-header is invalid: use {prometheus.HEADER_FORMAT}, once for each name"
        )
    if file:
        try:
            prometheus.read_headers_file(file)
        except Unreachable as error:
            raise click.UsageError(str(error)) from None
    return prometheus.PrometheusClient(
        url, token_file, timeout_s or prometheus.TIMEOUT_S, headers=headers, headers_file=file
    )
