"""The simulated cloud provider.

``provider`` implements the ``Cloud`` port, ``account`` has the images, subnets and security groups
that it offers, and ``interruptions`` is its queue of notices.

It is an ordinary provider whose instances are API objects. The cloud, the kubelets and the
controller can therefore be separate processes on a real control plane. A cloud inside ``sim`` would
have direct access to the cluster's state, which no production cloud has.
"""
