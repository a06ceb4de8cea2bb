"""The AWS provider, which launches and terminates EC2 instances and lists their prices.

``provider`` implements the ``Cloud`` port with the other modules. Every call goes through
``client``, the only module that imports the SDK, and ``errors`` classifies what it raises.

- Before a launch, ``discovery`` resolves the node class with ``filters``, ``images`` and
  ``instance_profiles``, and ``cluster`` finds what a node needs to join.
- ``fleet`` builds the requests, with ``user_data``, ``launch_templates`` and ``tags``. ``launch``
  sends them so that a NodeClaim never gets two instances.
- ``instances`` describes and terminates instances, in the batches of ``batcher``.
- ``instance_types`` and ``pricing`` list what can be launched and what it costs.
- ``interruptions`` and ``status_checks`` report the instances that are about to end or have failed.
- ``infra`` and ``infra_policy`` generate the CloudFormation template with the queue and the roles.

The guide for users is docs/without-karpenter/aws.md.
"""
