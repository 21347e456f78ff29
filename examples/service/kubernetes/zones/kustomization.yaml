apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: StatefulSet|Deployment, name: app}
    patch: |
      - {op: copy, from: /spec/template/spec/topologySpreadConstraints/0, path: /spec/template/spec/topologySpreadConstraints/-}
      - {op: replace, path: /spec/template/spec/topologySpreadConstraints/1/topologyKey, value: topology.kubernetes.io/zone}
      - op: replace # the first entry of env is ZK_ZONE
        path: /spec/template/spec/containers/0/env/0/valueFrom/fieldRef/fieldPath
        value: metadata.labels['topology.kubernetes.io/zone']
