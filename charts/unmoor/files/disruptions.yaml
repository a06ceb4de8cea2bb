# Generated from src/unmoor/model/crds/definitions.py. Do not edit: `make docs`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: disruptions.unmoor.dev
spec:
  group: unmoor.dev
  names:
    categories:
    - unmoor
    kind: Disruption
    listKind: DisruptionList
    plural: disruptions
    shortNames:
    - disrupt
    singular: disruption
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.method
      name: Method
      type: string
    - jsonPath: .spec.action
      name: Action
      type: string
    - jsonPath: .spec.summary
      name: Nodes
      type: string
    - jsonPath: .spec.replacementSummary
      name: Replacements
      type: string
    - jsonPath: .spec.savingPerHour
      name: USD per hour saved
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.outcome
      name: Outcome
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .spec.reason
      name: Reason
      priority: 1
      type: string
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A decision to take nodes out of service.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The decision. It changes only while Pending.
            properties:
              action:
                description: Whether the nodes are deleted, or replaced first.
                type: string
              concurrent:
                description: If true, its pools allow several commands at once.
                type: boolean
              domains:
                additionalProperties:
                  type: string
                description: Domain of the nodes with pods, by their pools' topology
                  key.
                type: object
              method:
                description: 'Disruption method: expiration, drift, emptiness and
                  so on.'
                type: string
              moved:
                description: Owners of the pods to evict, with their number of ready
                  pods.
                items:
                  properties:
                    broken:
                      description: The replicas that were neither ready nor starting.
                      format: int64
                      type: integer
                    hasStandbys:
                      description: Whether one pod was ready, and the others ran without
                        being so.
                      type: boolean
                    kind:
                      type: string
                    name:
                      type: string
                    namespace:
                      type: string
                    ready:
                      format: int64
                      type: integer
                    startSeconds:
                      description: How long a new pod may need to become ready.
                      format: int64
                      type: integer
                    uid:
                      type: string
                  required:
                  - kind
                  - namespace
                  - name
                  - uid
                  type: object
                type: array
              movedPods:
                description: Number of pods to evict.
                format: int64
                type: integer
              moves:
                additionalProperties:
                  items:
                    type: string
                  type: array
                description: 'Expected placements: pods by target node or Machine.'
                type: object
              nextNodes:
                description: The nodes that later commands are expected to remove.
                items:
                  type: string
                type: array
              nodePools:
                additionalProperties:
                  properties:
                    nodes:
                      description: Names of the nodes.
                      items:
                        type: string
                      type: array
                    priceUSDPerHour:
                      description: Their total hourly price; empty if unknown.
                      type: string
                  type: object
                description: The nodes to remove, by pool.
                type: object
              nodes:
                description: The nodes to remove, with their UIDs.
                items:
                  properties:
                    machine:
                      type: string
                    machineUID:
                      type: string
                    name:
                      type: string
                    uid:
                      type: string
                  required:
                  - name
                  - uid
                  type: object
                type: array
              observed:
                description: If true, the command is recorded but not executed.
                type: boolean
              partialDrains:
                description: Nodes that stay, but lose a few pods to make room for
                  others.
                items:
                  properties:
                    node:
                      properties:
                        machine:
                          type: string
                        machineUID:
                          type: string
                        name:
                          type: string
                        uid:
                          type: string
                      required:
                      - name
                      - uid
                      type: object
                    pods:
                      additionalProperties:
                        type: string
                      description: UIDs of the pods to evict, by namespace/name.
                      type: object
                    roomFor:
                      description: The pods that are expected in their place.
                      items:
                        type: string
                      type: array
                  required:
                  - node
                  type: object
                type: array
              reason:
                description: Human-readable reason.
                type: string
              repack:
                description: If true, its replacements are sized for a set eviction
                  order.
                type: boolean
              replacementSummary:
                description: Abbreviated list of the replacements, for display.
                type: string
              replacements:
                description: Machines that must be initialized before a node is removed.
                items:
                  properties:
                    instanceTypes:
                      items:
                        type: string
                      type: array
                    name:
                      description: Name of the Machine.
                      type: string
                    priceBook:
                      description: Name of the price book.
                      type: string
                    priceUSDPerHour:
                      description: Expected hourly price; empty if unknown.
                      type: string
                    provisioner:
                      type: string
                    requests:
                      additionalProperties:
                        anyOf:
                        - type: integer
                        - type: string
                        x-kubernetes-int-or-string: true
                      type: object
                    requirements:
                      items:
                        properties:
                          key:
                            type: string
                          operator:
                            type: string
                          values:
                            items:
                              type: string
                            type: array
                        required:
                        - key
                        - operator
                        type: object
                      type: array
                  required:
                  - name
                  type: object
                type: array
              revisions:
                additionalProperties:
                  type: string
                description: Template revision of each pool in whose rollout it takes
                  part.
                type: object
              savingPerHour:
                description: Expected savings in USD per hour; empty if unknown.
                type: string
              summary:
                description: Abbreviated list of the nodes, for display.
                type: string
              trigger:
                description: Why the nodes of a replacement are due, such as their
                  drift.
                type: string
            type: object
          status:
            default: {}
            description: Progress of the command.
            properties:
              actual:
                description: The removed nodes and their replacements, recorded when
                  deletion began.
                properties:
                  bill:
                    description: The effect on the bill; absent without Savings Plans
                      or Reserved Instances.
                    properties:
                      savingPerHour:
                        description: Savings in USD per hour; negative if the bill
                          rose.
                        type: string
                      unusedCommitmentPerHour:
                        description: Unused commitments afterwards, in USD per hour.
                        type: string
                    type: object
                  nodes:
                    description: The nodes to delete.
                    items:
                      description: A node or a Machine.
                      properties:
                        launchedAt:
                          description: When the node was created; absent for a replacement.
                          format: date-time
                          type: string
                        name:
                          description: Name of the node or Machine.
                          type: string
                        pods:
                          description: Number of pods to evict from it.
                          format: int64
                          type: integer
                        podsMoved:
                          description: Number of pods that had left when the node
                            was kept after all.
                          format: int64
                          type: integer
                        priceUSDPerHour:
                          description: Hourly price at that time; absent if unknown.
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                  replacements:
                    description: The replacements, as the cloud launched them.
                    items:
                      description: A node or a Machine.
                      properties:
                        launchedAt:
                          description: When the node was created; absent for a replacement.
                          format: date-time
                          type: string
                        name:
                          description: Name of the node or Machine.
                          type: string
                        pods:
                          description: Number of pods to evict from it.
                          format: int64
                          type: integer
                        podsMoved:
                          description: Number of pods that had left when the node
                            was kept after all.
                          format: int64
                          type: integer
                        priceUSDPerHour:
                          description: Hourly price at that time; absent if unknown.
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                type: object
              added:
                description: Set if the command launched further nodes, because other
                  pods had taken its room.
                properties:
                  moves:
                    additionalProperties:
                      items:
                        type: string
                      type: array
                    description: Expected placements, in place of spec.moves.
                    type: object
                  replacements:
                    description: The added replacements.
                    items:
                      properties:
                        instanceTypes:
                          items:
                            type: string
                          type: array
                        name:
                          description: Name of the Machine.
                          type: string
                        priceBook:
                          description: Name of the price book.
                          type: string
                        priceUSDPerHour:
                          description: Expected hourly price; empty if unknown.
                          type: string
                        provisioner:
                          type: string
                        requests:
                          additionalProperties:
                            anyOf:
                            - type: integer
                            - type: string
                            x-kubernetes-int-or-string: true
                          type: object
                        requirements:
                          items:
                            properties:
                              key:
                                type: string
                              operator:
                                type: string
                              values:
                                items:
                                  type: string
                                type: array
                            required:
                            - key
                            - operator
                            type: object
                          type: array
                      required:
                      - name
                      type: object
                    type: array
                type: object
              cause:
                description: Why an observed command has ended.
                type: string
              drainedAt:
                description: When its last node was gone.
                format: date-time
                type: string
              evictFirst:
                description: Owners whose pods are evicted first, in ascending order
                  of turn.
                items:
                  properties:
                    kind:
                      type: string
                    name:
                      type: string
                    namespace:
                      type: string
                    turn:
                      format: int64
                      type: integer
                    uid:
                      type: string
                  required:
                  - kind
                  - namespace
                  - name
                  - uid
                  type: object
                type: array
              finishedAt:
                description: When it finished.
                format: date-time
                type: string
              health:
                additionalProperties:
                  properties:
                    message:
                      description: Human-readable explanation.
                      type: string
                    owner:
                      description: The UID of that pod's controller.
                      type: string
                    pod:
                      description: The pod that did not become ready.
                      type: string
                    result:
                      description: Whether the new nodes and the moved pods stayed
                        ready.
                      enum:
                      - Healthy
                      - Inconclusive
                      - NodeNotReady
                      - PodNotReady
                      - AlertFiring
                      type: string
                    surged:
                      description: Whether that pod's predecessor was still serving.
                      type: boolean
                    untested:
                      description: Whether it is inconclusive because no pod ran on
                        the new nodes.
                      type: boolean
                  required:
                  - result
                  type: object
                description: Results for the rollouts, by pool.
                type: object
              homeless:
                additionalProperties:
                  type: string
                description: Unschedulable replacement pods, by owner UID.
                type: object
              insufficientCapacity:
                description: Whether a replacement found no capacity.
                type: boolean
              lastUnreadyAt:
                description: When the bake time last began again.
                format: date-time
                type: string
              launched:
                additionalProperties:
                  type: string
                description: UIDs of the created replacements, by name.
                type: object
              leftOut:
                additionalProperties:
                  properties:
                    message:
                      description: Human-readable explanation.
                      type: string
                    owners:
                      description: UIDs of the controllers whose pods kept it.
                      items:
                        type: string
                      type: array
                    reason:
                      description: Machine-readable reason.
                      enum:
                      - Uncordoned
                      - WriteRefused
                      - Unfit
                      - ReplacementFailed
                      - LimitExceeded
                      - SurgeFailed
                      type: string
                  required:
                  - reason
                  type: object
                description: Nodes that were dropped from the command, by name.
                type: object
              matchedNodes:
                description: Nodes that something else removed.
                items:
                  type: string
                type: array
              message:
                description: Human-readable explanation of the outcome.
                type: string
              moved:
                description: Owners of pods that were bound to the nodes between creation
                  and validation.
                items:
                  properties:
                    broken:
                      description: The replicas that were neither ready nor starting.
                      format: int64
                      type: integer
                    hasStandbys:
                      description: Whether one pod was ready, and the others ran without
                        being so.
                      type: boolean
                    kind:
                      type: string
                    name:
                      type: string
                    namespace:
                      type: string
                    ready:
                      format: int64
                      type: integer
                    startSeconds:
                      description: How long a new pod may need to become ready.
                      format: int64
                      type: integer
                    uid:
                      type: string
                  required:
                  - kind
                  - namespace
                  - name
                  - uid
                  type: object
                type: array
              outcome:
                description: 'How an observed command ended: Matched, PartlyMatched,
                  Withdrawn. For another command, set if its workloads did not recover
                  in time: NotRecovered, RecoveredLate.'
                type: string
              partialDrain:
                description: Progress of the partial drains.
                properties:
                  finishedAt:
                    description: When the taints and the evicted pods were gone.
                    format: date-time
                    type: string
                  owners:
                    description: Owners of the pods to evict, with their number of
                      bound pods.
                    items:
                      properties:
                        broken:
                          description: The replicas that were neither ready nor starting.
                          format: int64
                          type: integer
                        hasStandbys:
                          description: Whether one pod was ready, and the others ran
                            without being so.
                          type: boolean
                        kind:
                          type: string
                        name:
                          type: string
                        namespace:
                          type: string
                        ready:
                          format: int64
                          type: integer
                        startSeconds:
                          description: How long a new pod may need to become ready.
                          format: int64
                          type: integer
                        uid:
                          type: string
                      required:
                      - kind
                      - namespace
                      - name
                      - uid
                      type: object
                    type: array
                  pods:
                    description: Number of pods to evict.
                    format: int64
                    type: integer
                  podsMoved:
                    description: Number of pods that had left when the partial drains
                      ended.
                    format: int64
                    type: integer
                  scheduledAt:
                    description: When the replacement pods were bound.
                    format: date-time
                    type: string
                  startedAt:
                    description: When they passed validation.
                    format: date-time
                    type: string
                  taintedAt:
                    description: When their nodes were tainted, so that evictions
                      could begin.
                    format: date-time
                    type: string
                type: object
              phase:
                default: Pending
                description: Current phase.
                enum:
                - Pending
                - Launching
                - Deleting
                - Settling
                - Observed
                - Succeeded
                - Cancelled
                type: string
              phaseSince:
                description: When the current phase began.
                format: date-time
                type: string
              podMoves:
                description: The pods that the command has moved.
                properties:
                  lastUID:
                    description: UID of the last pod that was stored or counted.
                    type: string
                  omitted:
                    description: Number of records that did not fit, and are only
                      in the log.
                    format: int64
                    type: integer
                  records:
                    description: One record for each pod, oldest first.
                    items:
                      properties:
                        action:
                          description: Evicted, Surged, Deleted or LeftToKarpenter.
                          type: string
                        cause:
                          description: Human-readable cause.
                          type: string
                        client:
                          description: The user whose eviction the webhook admitted.
                          type: string
                        command:
                          description: Name of the Disruption.
                          type: string
                        heldSeconds:
                          description: How long the webhook held the pod.
                          format: int64
                          type: integer
                        method:
                          description: Machine-readable cause.
                          type: string
                        movedAt:
                          description: When the API server accepted the request.
                          format: date-time
                          type: string
                        namespace:
                          type: string
                        node:
                          type: string
                        overridden:
                          description: The protections that gave way.
                          items:
                            type: string
                          type: array
                        overriddenBy:
                          description: The deadline or action to which they gave way.
                          type: string
                        pod:
                          type: string
                        uid:
                          type: string
                        workload:
                          description: The pod's workload, as Kind/name.
                          type: string
                        workloadUID:
                          type: string
                      type: object
                    type: array
                type: object
              scoring:
                description: Moved pods whose node only one of kube-scheduler's strategies
                  would choose.
                properties:
                  leastAllocated:
                    description: Number of pods that LeastAllocated explains.
                    format: int64
                    type: integer
                  mostAllocated:
                    description: Number of pods that MostAllocated explains.
                    format: int64
                    type: integer
                type: object
              skipped:
                description: Replacements that were not launched, since nodes were
                  dropped.
                items:
                  type: string
                type: array
              stalled:
                description: Set while the drain makes no progress. Other commands
                  may start meanwhile.
                properties:
                  blocker:
                    description: Name of the PDB, pod, finalizer or node.
                    type: string
                  message:
                    description: Human-readable explanation.
                    type: string
                  reason:
                    description: Kind of blocker.
                    enum:
                    - PodDisruptionBudget
                    - EvictionRejected
                    - TerminatingPod
                    - Pod
                    - Finalizer
                    - Node
                    type: string
                  remaining:
                    description: Number of nodes to remove and pods to evict.
                    format: int64
                    type: integer
                  since:
                    description: When the command was marked as stalled.
                    format: date-time
                    type: string
                required:
                - reason
                type: object
              startedAt:
                description: When its nodes were first marked for disruption.
                format: date-time
                type: string
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
