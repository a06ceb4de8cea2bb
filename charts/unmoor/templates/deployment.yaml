{{- include "unmoor.validate" . }}
{{- $v := .Values }}
{{- $cloud := include "unmoor.cloud" . }}
{{- $hasWebhook := include "unmoor.hasWebhook" . }}
{{- /* An upgrade with --reuse-values has no prometheus key. */}}
{{- $prometheus := $v.prometheus | default dict }}
{{- range list "tokenSecret" "headers" "headersSecret" }}
{{- if and (get $prometheus .) (not $prometheus.url) }}{{ fail (printf "prometheus.%s needs prometheus.url" .) }}{{ end }}
{{- end }}
{{- $hasSecrets := or $prometheus.tokenSecret $prometheus.headersSecret ($v.redfish).secret }}
{{- if and (get ($v.settings | default dict) "unmoor.alertQuery") (not $prometheus.url) }}
{{- fail "the setting unmoor.alertQuery needs prometheus.url, or no command would start" }}
{{- end }}
{{- $annotations := deepCopy $v.podAnnotations }}
{{- /* Prices are read at startup, so a change must restart the pods. */}}
{{- with $v.prices }}{{ $_ := set $annotations "checksum/prices" (toJson . | sha256sum) }}{{ end -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "unmoor.metadata" . | nindent 2 }}
  labels:
    {{- include "unmoor.label" . | nindent 4 }}
spec:
  replicas: {{ $v.replicas }}
  strategy:
    type: RollingUpdate
    rollingUpdate:
      # With as many nodes as replicas, an additional pod could not be scheduled.
      maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "unmoor.label" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "unmoor.label" . | nindent 8 }}
        {{- with $v.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- with $annotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ .Release.Name }}
      priorityClassName: {{ quote $v.priorityClassName }}
      # Shutdown takes less than two seconds.
      terminationGracePeriodSeconds: {{ if $hasWebhook }}20{{ else }}10{{ end }}
      # As PID 1, unmoor would miss a SIGTERM that arrives while the interpreter starts.
      shareProcessNamespace: true
      securityContext:
        # The image names its user. OpenShift assigns another, and rejects one that is set here.
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      {{- with $v.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- with $v.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $v.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- $affinity := $v.affinity | default dict }}
      affinity:
        {{- with $affinity }}{{ toYaml . | nindent 8 }}{{ end }}
        {{- if hasKey $affinity "nodeAffinity" }}
        {{- else if eq $v.mode "beside" }}
        nodeAffinity:
          # No label tells which pools are adopted, and a cluster may have no node outside a pool.
          # Any node is safe, because Karpenter launches one for an evicted replica.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              preference:
                matchExpressions:
                  - key: karpenter.sh/nodepool
                    operator: DoesNotExist
            # The built-in pools of EKS Auto Mode cannot be adopted.
            - weight: 50
              preference:
                matchExpressions:
                  - key: eks.amazonaws.com/compute-type
                    operator: In
                    values: [auto]
                  - key: karpenter.sh/nodepool
                    operator: In
                    values: [system, general-purpose]
        {{- else if eq $v.mode "standalone" }}
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              # Avoid nodes that unmoor could remove.
              - matchExpressions:
                  - key: karpenter.sh/provisioner-name
                    operator: DoesNotExist
                  - key: karpenter.sh/nodepool
                    operator: DoesNotExist
        {{- end }}
        {{- if not (hasKey $affinity "podAntiAffinity") }}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "unmoor.label" . | nindent 18 }}
        {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "unmoor.label" . | nindent 14 }}
      containers:
        - name: unmoor
          {{- if $v.image.digest }}
          image: {{ printf "%s@%s" $v.image.repository $v.image.digest | quote }}
          {{- else }}
          image: {{ printf "%s:%s" $v.image.repository ($v.image.tag | default .Chart.AppVersion) | quote }}
          {{- end }}
          imagePullPolicy: {{ $v.image.pullPolicy }}
          args:
            - run
            - --wait-for-setup
            {{- /* Each entry is a flag, its value, and the default at which it is left out. */}}
            {{- range list
              (list "mode" $v.mode "standalone")
              (list "api" $v.api "")
              (list "cloud" $cloud "none")
              (list "cluster-name" $v.clusterName "")
              (list "namespace" .Release.Namespace "karpenter")
              (list "settings-name" $v.settingsName "karpenter-global-settings")
              (list "karpenter-metrics" $v.karpenter.metrics "")
              (list "prometheus-url" $prometheus.url "")
              (list "log-level" $v.logLevel "info")
              (list "ui-port" (int $v.uiPort) 0)
            }}
            {{- if and (index . 1) (ne (index . 1) (index . 2)) }}
            - {{ printf "--%s=%v" (index . 0) (index . 1) | toYaml }}
            {{- end }}
            {{- end }}
            {{- if $v.observe }}
            - --observe
            {{- end }}
            {{- if $hasWebhook }}
            - --webhook
            - --webhook-name={{ .Release.Name }}-webhook
            - --webhook-port={{ include "unmoor.webhookPort" . }}
            {{- end }}
            {{- range $v.extraArgs }}
            - {{ toJson . }}
            {{- end }}
            {{- if $v.prices }}
            - --prices=/etc/unmoor/prices.json
            {{- end }}
            {{- if $prometheus.tokenSecret }}
            - --prometheus-token-file=/var/run/secrets/prometheus/token
            {{- end }}
            {{- range $name, $value := $prometheus.headers }}
            - {{ printf "--prometheus-header=%s: %s" $name $value | toJson }}
            {{- end }}
            {{- if $prometheus.headersSecret }}
            - --prometheus-headers-file=/var/run/secrets/prometheus-headers/headers
            {{- end }}
            {{- if ($v.redfish).secret }}
            - --fencing=redfish
            - --redfish-config=/var/run/secrets/redfish/redfish.yaml
            {{- end }}
            {{- if or $v.prices $hasSecrets $v.extraVolumeMounts }}
          volumeMounts:
            {{- if $v.prices }}
            - name: prices
              mountPath: /etc/unmoor
              readOnly: true
            {{- end }}
            {{- if $prometheus.tokenSecret }}
            - name: prometheus-token
              mountPath: /var/run/secrets/prometheus
              readOnly: true
            {{- end }}
            {{- if $prometheus.headersSecret }}
            - name: prometheus-headers
              mountPath: /var/run/secrets/prometheus-headers
              readOnly: true
            {{- end }}
            {{- if ($v.redfish).secret }}
            - name: redfish-config
              mountPath: /var/run/secrets/redfish
              readOnly: true
            {{- end }}
            {{- with $v.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
            {{- else if and (eq $v.mode "standalone") (eq $cloud "none") }}
            # For your own prices, apply deploy/prices.yaml and uncomment these lines and the volume.
            # - --cloud=simulated
            # - --prices=/etc/unmoor/prices.json
          # volumeMounts:
          #   - name: prices
          #     mountPath: /etc/unmoor
          #     readOnly: true
            {{- end }}
          env:
            {{- if $hasWebhook }}
            # The other replica passes evictions on to the leader at this address.
            - name: POD_IP
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: status.podIP
            {{- end }}
            {{- if eq $cloud "aws" }}
            - name: AWS_REGION
              value: {{ $v.aws.region }}
            # Without Pod Identity or IRSA, fail instead of using the role of the pod's node.
            - name: AWS_EC2_METADATA_DISABLED
              value: "true"
            {{- end }}
            # Private keys pass through a temporary file, and this is the pod's own volume in memory.
            # With an emptyDir, `kubectl drain` would refuse the node without --delete-emptydir-data.
            - name: TMPDIR
              value: /dev/shm
            {{- with $v.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - name: metrics
              containerPort: 8000
            - name: health
              containerPort: 8081
            {{- if $hasWebhook }}
            - name: webhook
              containerPort: {{ include "unmoor.webhookPort" . }}
          # The webhook fails open, so it must answer until its Service no longer leads to this pod.
          lifecycle:
            preStop:
              sleep:
                seconds: 10
            {{- end }}
          livenessProbe:
            httpGet:
              path: /healthz
              port: health
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml $v.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
        {{- with $v.extraContainers }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- if or $v.prices $hasSecrets $v.extraVolumes }}
      volumes:
        {{- if $v.prices }}
        - name: prices
          configMap:
            name: {{ .Release.Name }}-prices
        {{- end }}
        {{- with $prometheus.tokenSecret }}
        - name: prometheus-token
          secret:
            secretName: {{ quote . }}
        {{- end }}
        {{- with $prometheus.headersSecret }}
        - name: prometheus-headers
          secret:
            secretName: {{ quote . }}
        {{- end }}
        {{- with ($v.redfish).secret }}
        - name: redfish-config
          secret:
            secretName: {{ quote . }}
        {{- end }}
        {{- with $v.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- else if and (eq $v.mode "standalone") (eq $cloud "none") }}
      # volumes:
      #   - name: prices
      #     configMap:
      #       name: unmoor-prices
      {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "unmoor.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "unmoor.label" . | nindent 6 }}
{{- if hasPrefix "system-" ($v.priorityClassName | default "") }}
---
# GKE admits a critical priority only in a namespace whose quota covers it.
# This one limits nothing, since other critical pods may share the namespace.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: {{ .Release.Name }}-critical-pods
  namespace: {{ .Release.Namespace }}
spec:
  hard:
    pods: 1G
  scopeSelector:
    matchExpressions:
      - scopeName: PriorityClass
        operator: In
        values: [{{ quote $v.priorityClassName }}]
{{- end }}
