"""The built-in fencing plug-in, which reads power states from BMCs over Redfish."""
