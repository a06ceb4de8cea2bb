"""The built-in fencing plug-in, which reads power states from BMCs over Redfish.

``config`` maps a node to its BMC, ``client`` fetches the system from it, and ``fencing`` decides
whether the reply proves that the machine is off. The guide is docs/without-karpenter/bare-metal.md.
"""
