{{/* The name of every object. The release "unmoor" has the names that deploy/ has always had. */}}
{{- define "unmoor.metadata" -}}
name: {{ .Release.Name }}
namespace: {{ .Release.Namespace }}
{{- end }}

{{/* The only label in selectors, which cannot change in an upgrade. */}}
{{- define "unmoor.label" -}}
app.kubernetes.io/name: {{ .Release.Name }}
{{- end }}

{{/* The cloud provider in use. Beside Karpenter there is one only for status checks. */}}
{{- define "unmoor.cloud" -}}
{{ eq .Values.mode "standalone" | ternary .Values.cloud (empty .Values.aws.statusChecks | ternary "none" "aws") }}
{{- end }}

{{/* A role's binding to the ServiceAccount. Takes the root, the role's name, and its namespace or "". */}}
{{- define "unmoor.binding" -}}
{{- $root := index . 0 }}{{ $name := index . 1 }}{{ $namespace := index . 2 }}
{{- $kind := empty $namespace | ternary "ClusterRole" "Role" -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $name }}
  {{- with $namespace }}
  namespace: {{ . }}
  {{- end }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    {{- include "unmoor.metadata" $root | nindent 4 }}
{{- end }}

{{/* The binding that enforces an admission policy. Takes the policy's name. */}}
{{- define "unmoor.policyBinding" -}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ . }}
spec:
  policyName: {{ . }}
  validationActions: [Deny]
{{- end }}

{{/* An upgrade with --reuse-values has no webhook key. */}}
{{- define "unmoor.webhookPort" -}}
{{ (.Values.webhook).port | default 9443 | int }}
{{- end }}

{{/* Not empty if the eviction webhook runs. */}}
{{- define "unmoor.hasWebhook" -}}
{{ if or (eq .Values.mode "webhook") (.Values.webhook).enabled }}true{{ end }}
{{- end }}

{{/* Rejects what values.schema.json cannot, or could only with an unclear message. */}}
{{- define "unmoor.validate" -}}
{{- $v := .Values }}
{{- $aws := eq (include "unmoor.cloud" .) "aws" }}
{{- if has $v.mode (list "rescue" "webhook") }}
  {{- range $name, $value := dict "api" $v.api "aws.statusChecks" $v.aws.statusChecks "commitments" $v.commitments "karpenter.metrics" $v.karpenter.metrics
    "prices" $v.prices "prometheus.url" ($v.prometheus).url "uiPort" $v.uiPort "deadline.deletePods" ($v.deadline).deletePods
    "surge.enabled" (and ($v.surge).enabled (not (include "unmoor.hasWebhook" .))) }}
    {{- if $value }}{{ fail (printf "%s is set, but mode %s has no use for it: remove it" $name $v.mode) }}{{ end }}
  {{- end }}
{{- end }}
{{- if eq $v.mode "rescue" }}
  {{- if not (or ($v.redfish).secret (contains "--fencing" (toJson $v.extraArgs))) }}
    {{- fail "redfish.secret is empty: mode rescue needs it, or --fencing in extraArgs" }}
  {{- end }}
{{- else if and (ne $v.mode "standalone") ($v.redfish).secret }}
  {{- fail (printf "redfish.secret is set, but mode %s does not fence nodes: remove it, or set mode to rescue" $v.mode) }}
{{- end }}
{{- if not (include "unmoor.hasWebhook" .) }}
{{- else if eq (toJson ($v.webhook).enabled) "false" }}
  {{- fail "webhook.enabled is false, but mode webhook runs nothing else: remove it, or choose another mode" }}
{{- else if eq (toJson ($v.surge).enabled) "false" }}
  {{- fail "surge.enabled is false, but the webhook needs surges: remove it" }}
{{- else if semverCompare "<1.30.0-0" .Capabilities.KubeVersion.Version }}
  {{- fail (printf "Kubernetes is %s, but the webhook needs 1.30 for the policies that confine its permissions: upgrade the cluster" .Capabilities.KubeVersion.Version) }}
{{- else if has (int (include "unmoor.webhookPort" .)) (list 8000 8081 (int $v.uiPort)) }}
  {{- fail (printf "webhook.port is %s, which serves metrics, probes or the page: choose another port" (include "unmoor.webhookPort" .)) }}
{{- end }}
{{- if not $v.image.repository }}
  {{- fail "image.repository is empty: build the Containerfile, push it and name it here" }}
{{- else if and (has $v.mode (list "standalone" "rescue")) (not $v.clusterName) }}
  {{- fail (printf "clusterName is empty: mode %s needs the name of the cluster" $v.mode) }}
{{- else if and $aws (not $v.aws.region) }}
  {{- fail "aws.region is empty: set the cluster's region, such as us-east-1" }}
{{- else if and $v.aws.roleArn (not $aws) }}
  {{- fail (printf "aws.roleArn is %s, but only aws.statusChecks, or mode standalone with cloud aws, uses credentials: remove it" $v.aws.roleArn) }}
{{- else if and (eq $v.mode "beside") (eq $v.api "v1alpha5") }}
  {{- fail "api is v1alpha5, but mode beside needs Karpenter v1: remove it, or set mode to standalone" }}
{{- else if and (eq $v.mode "beside") (not ($v.deadline).deletePods) (eq (lower (toString (get ($v.settings | default dict) "unmoor.deadlineDeletesPods"))) "true") }}
  {{- fail "settings has unmoor.deadlineDeletesPods, but mode beside lacks the permission for it: set deadline.deletePods instead" }}
{{- else if and $v.prices $v.karpenter.metrics }}
  {{- fail "prices and karpenter.metrics are both set: choose one source of prices" }}
{{- else if and (eq $v.mode "standalone") (eq $v.cloud "none") (or $v.prices $v.karpenter.metrics) }}
  {{- fail "cloud is none, so prices and karpenter.metrics have no use: remove them, or choose a cloud" }}
{{- else if has (int $v.uiPort) (list 8000 8081) }}
  {{- fail (printf "uiPort is %v, which serves metrics or probes: choose another port" $v.uiPort) }}
{{- else if hasKey $v.podLabels "app.kubernetes.io/name" }}
  {{- fail "podLabels has app.kubernetes.io/name, which selects the pods: remove it" }}
{{- end }}
{{- range $key, $_ := $v.settings }}
  {{- if not (has $key ($.Files.Lines "files/settings.txt")) }}
    {{- fail (printf "settings has the unknown key %q: see docs/reference/settings.md, and CHANGELOG.md for renamed keys. With --set, escape the dots in a key" $key) }}
  {{- end }}
{{- end }}
{{- end }}
