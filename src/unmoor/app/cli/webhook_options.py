"""The options of ``unmoor run`` that say how the API server reaches the eviction webhook."""

from typing import Any
from urllib.parse import urlsplit

import click
from click.core import ParameterSource

lazy from unmoor.app.webhook.server import WebhookOptions


def build_webhook_options(kwargs: dict[str, Any]) -> WebhookOptions | None:
    """Take the options out of ``kwargs``. Return None if the webhook is off."""
    source, default = click.get_current_context().get_parameter_source, ParameterSource.DEFAULT
    given = {key for key in WebhookOptions._fields if source(f"webhook_{key}") is not default}
    options = WebhookOptions(*(kwargs.pop(f"webhook_{key}") for key in WebhookOptions._fields))
    if not (kwargs.pop("webhook") or options.url or kwargs["mode"] == "webhook"):
        if given:
            raise click.UsageError(f"--webhook-{min(given)} needs --webhook: add it")
        return None
    if not options.url:
        return options
    if "name" in given:
        raise click.UsageError("--webhook-name cannot be combined with --webhook-url")
    port = _parse_port(options.url)
    return options._replace(port=port) if port and "port" not in given else options


def _parse_port(text: str) -> int | None:
    """The URL must lead straight to this process, since only it has the certificate's key."""
    try:
        url = urlsplit(text)
        has_only_host = not (url.path.strip("/") or url.query or url.fragment or "@" in url.netloc)
        is_host = url.hostname and text.isascii() and " " not in text
        if url.scheme == "https" and is_host and has_only_host:
            return url.port
    except ValueError:
        pass
    raise click.BadParameter("use https://HOST or https://HOST:PORT", param_hint="'--webhook-url'")
