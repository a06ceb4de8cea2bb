"""Runs the swarm, as ``make swarm`` does."""

from tests.swarm.command import PROGRAM, swarm
from unmoor.app.cli.options import handle_expected_errors

with handle_expected_errors():
    swarm(prog_name=PROGRAM)
