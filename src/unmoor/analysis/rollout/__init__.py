"""The progress of rollouts, for ``unmoor rollout status``.

A change that has not been noticed yet
--------------------------------------

A pool has no drifted nodes for a moment after you change it. The command does not take that for
success.

- It waits until the status of the pool and of its node class is ``Ready`` for their latest edit. A
  mistyped image ID therefore ends in a timeout, with the cause.
- It compares the hashes, the labels and the image of each NodeClaim with the template, and counts
  one that differs as waiting.
- It exits with 0 only once it has seen the same template for 10 s. In standalone mode it waits for
  190 s, the time to confirm a selector's result. The time of the rollout counts towards both.
- On a live cluster, the nodes of an alias must have the API server's minor version.
- With ``--image``, the node class must list that image in ``status.amis``. Use it whenever a tool
  such as Argo CD applies your change later, or a selector finds the image by its tags. Until then,
  nothing in the cluster shows that a change is coming.

Reading the status
------------------

- ``done``: It has the current template, and works. A new node counts once it is initialized.
- ``running``: It is being replaced.
- ``waiting``: Its turn will come without any action, for example after the canary, another zone,
  the pace, the budget, a window or a pause that has an end.
- ``blocked``: Something that may last keeps it, such as a PDB, a protected pod, a pause without
  an end, a budget or limit of zero, or a stalled drain.

The status names what holds each node, the current zone, and an estimate of the end with the control
that decides it. The estimate leaves out blocked nodes. In the JSON, ``state`` is ``complete``,
``progressing``, ``halted``, or ``pending`` while a change may not have been noticed yet.

On a pool that is not adopted, Karpenter replaces the nodes. The status then shows only what holds
Karpenter: its budgets, PDBs and ``karpenter.sh/do-not-disrupt``. Such a rollout has no canary, no
halt, no current zone and no estimate.
"""
