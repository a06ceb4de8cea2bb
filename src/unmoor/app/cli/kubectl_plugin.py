"""The two programs through which kubectl runs and completes ``kubectl unmoor``."""

import sys

lazy from click.shell_completion import ShellComplete

from unmoor.app.cli import main
from unmoor.app.cli.options import PLUGIN_NAME

# The last line of a completion tells kubectl whether the shell should offer file names.
OFFER_FILES, OFFER_NO_FILES = ":0", ":4"


def run() -> None:
    """Run unmoor under the plug-in's name."""
    main(prog_name=PLUGIN_NAME)


def complete() -> None:
    """Print the completions of the last argument, one on each line."""
    *words, incomplete = sys.argv[1:] or [""]
    items = ShellComplete(main, {}, PLUGIN_NAME, "").get_completions(words, incomplete)
    values = [item.value for item in items if item.type == "plain"]
    print("\n".join((*values, OFFER_NO_FILES if values else OFFER_FILES)))
