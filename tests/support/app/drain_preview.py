"""The dry run of one node's drain, with every loss accepted."""

from unmoor.app.drain.dry_run import dry_run_all
from unmoor.app.drain.options import DrainCliOptions


async def dry_run_drain(api, name, moment, *, surge=False):
    options = DrainCliOptions(
        **dict.fromkeys(("kubeconfig", "context", "output"), ""),
        **dict.fromkeys(("deadline_s", "timeout_s", "exec_timeout_s", "wait_timeout_s")),
        **dict.fromkeys(("force", "delete_emptydir_data", "allow_pending"), True),
        nodes=(name,),
        ignore_floors=not surge,
    )
    [result] = (await dry_run_all(api, options, moment)).nodes
    return result
