# Rendered from charts/unmoor by `make manifests`. See docs/adopt/install.md.
# GKE admits a critical priority only in a namespace whose quota covers it.
# This one limits nothing, since other critical pods may share the namespace.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: unmoor-critical-pods
  namespace: karpenter
spec:
  hard:
    pods: 1G
  scopeSelector:
    matchExpressions:
      - scopeName: PriorityClass
        operator: In
        values: ["system-cluster-critical"]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: unmoor
  namespace: karpenter
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: unmoor
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: unmoor
  namespace: karpenter
  labels:
    app.kubernetes.io/name: unmoor
spec:
  replicas: 2
  strategy:
    type: RollingUpdate
    rollingUpdate:
      # With as many nodes as replicas, an additional pod could not be scheduled.
      maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: unmoor
  template:
    metadata:
      labels:
        app.kubernetes.io/name: unmoor
    spec:
      serviceAccountName: unmoor
      priorityClassName: "system-cluster-critical"
      # Shutdown takes less than two seconds.
      terminationGracePeriodSeconds: 10
      # As PID 1, unmoor would miss a SIGTERM that arrives while the interpreter starts.
      shareProcessNamespace: true
      securityContext:
        # The image names its user. OpenShift assigns another, and rejects one that is set here.
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - key: CriticalAddonsOnly
          operator: Exists
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              # Avoid nodes that unmoor could remove.
              - matchExpressions:
                  - key: karpenter.sh/provisioner-name
                    operator: DoesNotExist
                  - key: karpenter.sh/nodepool
                    operator: DoesNotExist
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: unmoor
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: unmoor
      containers:
        - name: unmoor
          image: "unmoor:0.11.0"
          imagePullPolicy: IfNotPresent
          args:
            - run
            - --wait-for-setup
            - --cluster-name=CHANGE-ME
            # For your own prices, apply deploy/prices.yaml and uncomment these lines and the volume.
            # - --cloud=simulated
            # - --prices=/etc/unmoor/prices.json
          # volumeMounts:
          #   - name: prices
          #     mountPath: /etc/unmoor
          #     readOnly: true
          env:
            # Private keys pass through a temporary file, and this is the pod's own volume in memory.
            # With an emptyDir, `kubectl drain` would refuse the node without --delete-emptydir-data.
            - name: TMPDIR
              value: /dev/shm
          ports:
            - name: metrics
              containerPort: 8000
            - name: health
              containerPort: 8081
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
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 400m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
      # volumes:
      #   - name: prices
      #     configMap:
      #       name: unmoor-prices
