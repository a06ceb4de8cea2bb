# beside: Karpenter launches and terminates nodes, and unmoor disrupts the NodePools that you hand over.
# standalone: unmoor replaces Karpenter.
# rescue: unmoor only fails over the pods of powered-off nodes, without Karpenter or a cloud. See docs/without-karpenter/bare-metal.md.
# webhook: unmoor only keeps workloads available in the drains of others, without Karpenter, a CRD or a cloud.
mode: beside
# Records what would be done, without permission to modify nodes, pods or claims. Works in every mode.
observe: false

crd:
  # The modes beside and standalone install the Disruption CRD unless it exists, and an uninstall keeps it.
  install: true

# `enabled: true` lets unmoor start a pod's replacement before it evicts the pod. This grants patch on pods, which a
# ValidatingAdmissionPolicy confines to the marks of a surge, so it needs Kubernetes 1.30.
# Unless you set it, it is true in mode beside on Kubernetes 1.30 or newer, and with the webhook. Otherwise it is false.
surge: {}

deadline:
  # Lets a pool's unmoor.dev/rollout-deadline delete a pod whose PDB refuses its eviction, and that cannot surge.
  # This grants delete on pods. See SECURITY.md.
  deletePods: false

# The eviction webhook keeps workloads available in the drains of kubectl, node groups and Karpenter. It needs Kubernetes 1.30.
webhook:
  # `enabled: true` adds it to any mode. Mode webhook always has it.
  # The API server and the other replica must reach the pods on this port. Private GKE clusters allow 10250.
  port: 9443
  # The evictions of these users are never held. List the clients that do not retry, such as Ansible's k8s_drain.
  exemptUsers: []
  # The pods of these namespaces are never held, like those of a namespace with the label unmoor.dev/webhook: "false".
  excludedNamespaces: []

image:
  # Required. The chart of a release names its image. In a checkout, build the Containerfile for
  # linux/amd64 and linux/arm64, and push it.
  repository: ""
  # Defaults to the chart's appVersion. A digest takes precedence.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Required in standalone and rescue mode.
clusterName: ""
# Standalone only: aws, simulated or none.
cloud: aws
# Standalone only: v1 or v1alpha5. By default it is detected, and the role covers both.
api: ""

aws:
  # Required with the cloud aws, and with statusChecks.
  region: ""
  # Beside Karpenter only: use AWS, to read the status checks of instances for repair. See docs/disruption/repair.md.
  statusChecks: false
  # The role for IRSA. Leave it empty for Pod Identity.
  roleArn: ""

redfish:
  # Rescue and standalone only: the name of a Secret whose key "redfish.yaml" lists the BMCs. Other keys may hold CA files.
  secret: ""

karpenter:
  # Beside Karpenter, prices come from the metrics of its leader's pod by default, unless prices or aws.statusChecks is set.
  # A URL is read instead. "leader" also falls back to the API server, and so grants get on pods/proxy in the namespace below.
  metrics: ""
  namespace: kube-system

# Answers the setting unmoor.alertQuery. A URL also grants patch on the settings, where the result is recorded.
prometheus:
  url: ""
  # The name of a Secret whose key "token" holds a bearer token.
  tokenSecret: ""
  # Headers that are not secret, such as {X-Scope-OrgID: shop} for Mimir.
  headers: {}
  # The name of a Secret whose key "headers" holds one "NAME: VALUE" per line.
  headersSecret: ""

# Your own prices in USD per hour, such as {m5.large: {"*": {on-demand: 0.088}}}.
prices: {}
# This cluster's share of Savings Plans and Reserved Instances: --set-file commitments=commitments.csv.
commitments: ""
# Keys of docs/reference/settings.md, such as {unmoor.minSavingsRatio: "0.2"}.
settings: {}
settingsName: karpenter-global-settings

logLevel: info
# Serves the read-only page on this loopback port, for `kubectl port-forward`. 0 is off.
uiPort: 0
extraArgs: []
extraEnv: []
# For a private CA, or a proxy that signs the requests to Prometheus. The mounts are those of unmoor's container.
extraVolumes: []
extraVolumeMounts: []
extraContainers: []

replicas: 2
# A class of the system comes with the ResourceQuota that GKE requires for it.
priorityClassName: system-cluster-critical
resources:
  requests:
    cpu: 400m
    memory: 512Mi
  limits:
    memory: 2Gi
nodeSelector:
  kubernetes.io/os: linux
tolerations:
  - key: CriticalAddonsOnly
    operator: Exists
# Each key that you set replaces its default, and {} removes it. By default, podAntiAffinity puts the replicas on
# different nodes, and nodeAffinity requires nodes outside every pool (standalone) or prefers them (beside).
affinity: {}
podAnnotations: {}
podLabels: {}

# Admits connections only to the ports of the probes, the metrics and the webhook. See docs/adopt/install.md.
networkPolicy:
  enabled: false
  # The peers that may read the metrics, and those from which the API server calls the webhook. An empty list admits any.
  metricsFrom: []
  webhookFrom: []
  # Egress rules, to which DNS and the other replica are added. With an empty list, the policy does not cover egress.
  egress: []

# These two need the Prometheus Operator. `labels` must match the selectors of your Prometheus.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
prometheusRule:
  enabled: false
  labels: {}
# A ConfigMap for Grafana's dashboard sidecar.
dashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
