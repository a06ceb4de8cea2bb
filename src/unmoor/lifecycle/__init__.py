"""Controllers as pure state machines.

Each works out its current state from the view, and returns a ``Step`` with effects, memory,
verdicts and a requeue time. Nothing here performs I/O or reads a clock.

- ``disruption`` proposes and runs commands, and ``termination`` drains their nodes. ``beside`` has
  the steps that differ when Karpenter launches and terminates the instances.
- ``client_drains`` follows the drains of other clients. ``moves`` records each moved pod.
- Without Karpenter, ``provisioning`` creates NodeClaims, ``node_claim`` launches them, and
  ``interruption`` handles the cloud's notices.
- ``shutdown`` handles reboots and lost machines, ``status`` reports on pools, node classes and
  settings, and ``usage`` keeps the daily record.

They share ``conditions``, ``instance_status`` and ``live_reads``, which confirms the view before a
step that cannot be undone.

Whatever must survive a crash is in the API: in a Disruption (``model/disruption.py``), in
conditions, or under one of the keys in ``model/keys.py``. A controller stores its intent one step
before it acts, so that its successor can repeat or finish the action. ``steps.step`` says what the
loss of the remaining state costs.
"""
