# What the identity of a node does to pods.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - level: Metadata
    userGroups: ["system:nodes"]
    verbs: [create, update, patch, delete]
    resources: [{group: "", resources: [pods, pods/eviction, pods/status]}]
