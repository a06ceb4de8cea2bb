# Keeps a terminating pod serving for 15 seconds, until load balancers have stopped sending to it.
# It needs Kubernetes 1.36, and applies to the new pods of namespaces that have the label:
#
#   kubectl apply -f examples/prestop-sleep.yaml
#   kubectl label namespace NAME prestop-sleep=enabled
#   kubectl rollout restart deployment --namespace NAME
#
# Each container without a preStop hook gets a sleep. The pod's grace period grows by the same time,
# so its programs have as long to stop as before.
#
# Admission policies run before webhooks, so a sidecar that a webhook injects may get no sleep. A mesh
# proxy then stops while the application still serves. Run the proxy as a native sidecar, or give it
# a preStop hook in the mesh's own configuration.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  name: prestop-sleep
spec:
  failurePolicy: Ignore
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
  matchConditions:
    - name: is-not-a-job
      expression: object.spec.restartPolicy == "Always"
    - name: stops-gracefully
      expression: object.spec.terminationGracePeriodSeconds > 0
    - name: lacks-a-hook
      expression: object.spec.containers.exists(c, !c.?lifecycle.?preStop.hasValue())
  variables:
    # Make this longer than your load balancer needs to remove a pod.
    - name: seconds
      expression: "15"
  mutations:
    - patchType: ApplyConfiguration
      applyConfiguration:
        expression: |
          Object{spec: Object.spec{
            terminationGracePeriodSeconds: object.spec.terminationGracePeriodSeconds + variables.seconds,
            containers: object.spec.containers
              .filter(c, !c.?lifecycle.?preStop.hasValue())
              .map(c, Object.spec.containers{
                name: c.name,
                lifecycle: Object.spec.containers.lifecycle{
                  preStop: Object.spec.containers.lifecycle.preStop{
                    sleep: Object.spec.containers.lifecycle.preStop.sleep{seconds: variables.seconds}
                  }
                }
              })
          }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: prestop-sleep
spec:
  policyName: prestop-sleep
  matchResources:
    namespaceSelector:
      matchLabels:
        prestop-sleep: enabled
