{{- $standalone := eq .Values.mode "standalone" }}
{{- $rescue := eq .Values.mode "rescue" }}
{{- $webhookOnly := eq .Values.mode "webhook" }}
{{- $acts := not .Values.observe }}
{{- $apis := dict }}
{{- if ne .Values.api "v1alpha5" }}
  {{- $_ := set $apis "v1" (dict "pools" "nodepools" "claims" "nodeclaims" "classes" "ec2nodeclasses") }}
{{- end }}
{{- if and $standalone (ne .Values.api "v1") }}
  {{- $_ := set $apis "v1alpha5" (dict "pools" "provisioners" "claims" "machines" "classes" "awsnodetemplates") }}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "unmoor.metadata" . | nindent 2 }}
  {{- with .Values.aws.roleArn }}
  annotations:
    eks.amazonaws.com/role-arn: {{ quote . }}
  {{- end }}
{{- /* The ClusterRole of mode webhook is in webhook.yaml. */}}
{{- if not $webhookOnly }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Name }}
rules:
  {{- if $rescue }}
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch{{ if $acts }}, patch{{ end }}]
  # What is left on a dead node.
  - apiGroups: [""]
    resources: [pods, persistentvolumeclaims, persistentvolumes]
    verbs: [list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [events]
    verbs: [get, create, patch]
  {{- else }}
  - apiGroups: [""]
    resources: [nodes, pods]
    verbs: [get, list, watch]
  # Services show which pods a load balancer reaches only through their own nodes.
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
  # Pod owners and PDBs.
  - apiGroups: [apps]
    resources: [deployments, replicasets, statefulsets, daemonsets]
    verbs: [list, watch]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [list, watch]
  - apiGroups: [argoproj.io]
    resources: [rollouts]
    verbs: [list, watch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list, watch]
  # Volume attachments of draining nodes, and volume topology.
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments, storageclasses, csinodes]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [persistentvolumeclaims, persistentvolumes]
    verbs: [list, watch]
  # How many pods a gang needs.
  - apiGroups: [scheduling.k8s.io, scheduling.x-k8s.io, scheduling.volcano.sh]
    resources: [podgroups]
    verbs: [list, watch]
  # Namespace selectors in pod affinity, and the windows and surges that a namespace asks for.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  {{- if hasKey $apis "v1" }}
  # CapacityBuffers, and the pods that they keep room for.
  - apiGroups: [autoscaling.x-k8s.io]
    resources: [capacitybuffers]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [podtemplates]
    verbs: [list, watch]
  # The devices of nodes, and the claims that pods have on them.
  - apiGroups: [resource.k8s.io]
    resources: [deviceclasses, resourceclaims, resourceclaimtemplates, resourceslices]
    verbs: [list, watch]
  {{- end }}
  # Karpenter's Lease shows whether it is running.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list, watch]
  {{- if not $standalone }}
  # Karpenter's Deployment has its feature gates and its preference policy.
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get]
  {{- end }}
  {{- range $apis }}
  - apiGroups: [karpenter.sh]
    resources: [{{ .pools }}, {{ .claims }}{{ if eq .pools "nodepools" }}, nodeoverlays{{ end }}]
    verbs: [get, list, watch]
  - apiGroups: [karpenter.k8s.aws]
    resources: [{{ .classes }}]
    verbs: [get, list, watch]
  {{- end }}
  - apiGroups: [""]
    resources: [events]
    verbs: [get, create, patch]
  - apiGroups: [unmoor.dev]
    resources: [disruptions]
    verbs: [get, list, watch, create, delete]
  - apiGroups: [unmoor.dev]
    resources: [disruptions/status]
    verbs: [patch]
  {{- if $acts }}
  # A command may be planned again before it launches or evicts anything.
  - apiGroups: [unmoor.dev]
    resources: [disruptions]
    verbs: [patch]
  # Nodes are cordoned, tainted and drained.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [patch]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  {{- range $apis }}
  - apiGroups: [karpenter.sh]
    resources: [{{ .claims }}]
    verbs: [create, patch, delete]
  # Owner references that block their owner's deletion need this where the API server enforces it.
  - apiGroups: [karpenter.sh]
    resources: [{{ .pools }}/finalizers{{ if $standalone }}, {{ .claims }}/finalizers{{ end }}]
    verbs: [update]
  {{- end }}
  {{- end }}
  {{- if and $acts (eq .Values.mode "beside") (.Values.deadline).deletePods }}
  # A rollout's deadline deletes a pod whose PDB refuses its eviction. The policy in deadline.yaml forbids force deletions.
  - apiGroups: [""]
    resources: [pods]
    verbs: [delete]
  {{- end }}
  {{- if and $acts $standalone }}
  # Pods are deleted only for drain deadlines and unmoor.shutdownPodHistoryLimit.
  - apiGroups: [""]
    resources: [nodes, pods]
    verbs: [delete]
  # Status and the drift hash annotations.
  {{- range $apis }}
  - apiGroups: [karpenter.sh]
    resources: [{{ .pools }}, {{ .pools }}/status, {{ .claims }}/status]
    verbs: [patch]
  - apiGroups: [karpenter.k8s.aws]
    resources: [{{ .classes }}, {{ .classes }}/status]
    verbs: [patch]
  {{- end }}
  {{- end }}
  {{- end }}
---
{{ include "unmoor.binding" (list . .Release.Name "") }}
{{- end }}
---
# The settings, the daily record and the leader election Lease.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "unmoor.metadata" . | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ quote .Values.settingsName }}]
    verbs: [get, list, watch{{ if and $acts (.Values.prometheus | default dict).url }}, patch{{ end }}]
  {{- if not (or $rescue $webhookOnly) }}
  # RBAC cannot limit a create to one name, so the chart adds an admission policy that does.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [unmoor-record]
    verbs: [get, patch]
  {{- end }}
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ if $acts }}unmoor{{ if or $rescue $webhookOnly }}-{{ .Values.mode }}{{ end }}, {{ end }}unmoor-observe]
    verbs: [get, patch]
---
{{ include "unmoor.binding" (list . .Release.Name .Release.Namespace) }}
{{- if not $webhookOnly }}
---
# Node heartbeats. In standalone mode, the Leases of nodes that are gone are removed.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}
  namespace: kube-node-lease
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch{{ if and $acts $standalone }}, delete{{ end }}]
---
{{ include "unmoor.binding" (list . .Release.Name "kube-node-lease") }}
{{- end }}
{{- if eq .Values.karpenter.metrics "leader" }}
{{- $name := printf "%s-karpenter-metrics" .Release.Name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Values.karpenter.namespace }}
rules:
  - apiGroups: [""]
    resources: [pods/proxy]
    verbs: [get]
---
{{ include "unmoor.binding" (list . $name .Values.karpenter.namespace) }}
{{- end }}
