apiVersion: v2
name: unmoor
description: Takes Kubernetes nodes out of service safely, and only when it is worth it.
type: application
version: 0.11.0
appVersion: 0.11.0
