"""The scheduling simulation.

It decides whether pods fit on existing or new nodes and, if not, which constraint fails. It does no
I/O and reads no clock. docs/contribute/engine.md has a worked example.

``solver`` is the entry point. It takes a ``cluster_state``, and returns ``results`` whose failures
are ``reasons``. ``limits``, ``node_classes`` and ``node_prices`` say what a pool may launch, and at
what price.

- ``snapshot`` builds the cluster state from a view, and ``pods`` parses what each pod needs.
- ``scheduling`` has the filters and the reference scheduler, which specifies the results.
- ``binpacking`` computes the same results with numpy, fast enough for whole clusters.
- ``removal`` uses the bin packer to simulate the removal of nodes for the disruption methods.
- ``trials`` looks for nodes to remove, makes room for their pods, and suggests replacements.
- ``kube_scheduler`` predicts the node that the real scheduler would choose.
- ``lower_bound`` computes a cost below which no packing can go.

There are two schedulers because the fast one is hard to check by reading. numpy is no faster than
plain Python at placing single pods, and slower on small inputs, but far faster at placing a whole
class of identical replicas. An integer program could not finish in seconds.
"""
