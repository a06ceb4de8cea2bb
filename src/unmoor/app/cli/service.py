"""The output of the two commands that run as services, ``unmoor run`` and ``unmoor agent``.

A container runtime or journald collects stdout and stderr in one log. If that log is JSON, the
bound ports and the error that ends the process are JSON log lines as well.
"""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import click

from unmoor.app import startup
from unmoor.app.cli.options import handle_expected_errors
from unmoor.errors import Failure
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
lazy from unmoor.app.observability import logging
lazy from unmoor.app.operator.probes import BoundPorts


class ServiceOutput:
    """Reports what a service has to say outside its regular log."""

    def __init__(self, output: str, log_level: str, log_format: str) -> None:
        if log_format == "auto":
            log_format = logging.choose_format()
        logging.configure_logging(level=log_level, log_format=log_format)
        logging.capture_library_output()
        self._output, self._log = output, logging.log
        self._is_json_log = log_format == "json" and _is_output_collected()

    def report_started(self, bound: BoundPorts) -> None:
        """End the startup, and report the bound ports."""
        startup.finish()
        ui = {} if bound.ui_port is None else {"ui_port": bound.ui_port}
        ports = {"metrics_port": bound.metrics_port, "health_port": bound.health_port, **ui}
        page = f", page on http://127.0.0.1:{bound.ui_port}/" if ui else ""
        text = f"metrics on port {bound.metrics_port}, health on {bound.health_port}{page}"
        if bound.webhook_port is not None:
            ports["webhook_port"] = bound.webhook_port
            text += f", webhook on {bound.webhook_port}"
        if self._output == "json":
            print_json(ports)
        elif self._is_json_log:
            self._log.info(text, **ports)
        else:
            terminal.echo(text)

    @contextmanager
    def report_failure(self) -> Iterator[None]:
        """Log an error that ends the process, or leave it to the command line to print."""
        try:
            with handle_expected_errors(), _explain_import_error():
                yield
        except Exception as error:
            if not self._is_json_log:
                raise
            if not isinstance(error, click.ClickException):
                self._log.exception("crashed, please report this bug")
                raise click.exceptions.Exit(1) from None
            details = error.details if isinstance(error, Failure) else ()
            fields = {"details": details} if details else {}
            self._log.error("exiting", error=error.format_message(), **fields)
            raise click.exceptions.Exit(error.exit_code) from None


@contextmanager
def _explain_import_error() -> Iterator[None]:
    try:
        yield
    except ImportError as error:
        # numpy wraps the loader's error in a page of advice, which it ends with that error.
        cause = str(error).strip().rpartition("\n")[2]
        raise Failure(
            f"cannot import a required library ({cause}): install what is missing, or build the "
            "image on the Containerfile's default base"
        ) from None


def _is_output_collected() -> bool:
    """Return whether stdout and stderr end up in the same log."""
    try:
        is_one_file = os.path.sameopenfile(sys.stdout.fileno(), sys.stderr.fileno())
    except AttributeError, OSError:  # A stream is closed, or is not a file.
        return False
    is_container = os.getpid() == 1 or "KUBERNETES_SERVICE_HOST" in os.environ
    return (is_one_file or is_container) and not sys.stdout.isatty()
