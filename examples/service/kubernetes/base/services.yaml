apiVersion: v1
kind: Service
metadata: {name: app-zk} # only for discovery among the members
spec:
  clusterIP: None # headless: the name resolves to all pods
  publishNotReadyAddresses: true # the pods need each other to become ready
  selector: {zk-member: app} # only pods that run zk have this label
---
apiVersion: v1
kind: Service
metadata: {name: app} # for the service's callers
spec: {selector: {app: app}, ports: [{port: 8080}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: app-zk}
spec:
  # Rounded up, this allows evicting one pod out of three, or two out of four, since two may share a node.
  maxUnavailable: 33%
  selector: {matchLabels: {zk-member: app}}
