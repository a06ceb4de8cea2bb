{{- /* Helm would install a file in crds/ in every mode. An upgrade with --reuse-values has no crd key. */}}
{{- if and (has .Values.mode (list "beside" "standalone")) (ne (toJson (.Values.crd).install) "false") }}
{{- $crd := .Files.Get "files/disruptions.yaml" | fromYaml }}
{{- /* Helm refuses an object that it did not create for this release, so such a CRD is left as it is. */}}
{{- $existing := lookup $crd.apiVersion $crd.kind "" $crd.metadata.name }}
{{- $annotations := ($existing.metadata).annotations | default dict }}
{{- $isOwn := and (eq (get $annotations "meta.helm.sh/release-name") .Release.Name) (eq (get $annotations "meta.helm.sh/release-namespace") .Release.Namespace) }}
{{- if or (not $existing) $isOwn }}
{{- /* Deleting the CRD would delete the history, and the record of each halted rollout. */}}
{{- merge $crd (dict "metadata" (dict "annotations" (dict "helm.sh/resource-policy" "keep"))) | toYaml }}
{{- end }}
{{- end }}
