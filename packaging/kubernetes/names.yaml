# The fields that repeat a name. Kustomize changes them with the name, for example under `namePrefix`.
nameReference:
  - kind: Service
    version: v1
    fieldSpecs:
      - {kind: StatefulSet, path: spec/template/metadata/annotations/bellwether-members-service}
  - kind: StatefulSet
    group: apps
    fieldSpecs:
      - {kind: Role, path: rules/resourceNames}
      # With labels of their own, two clusters in one namespace do not select each other's pods.
      - {kind: StatefulSet, path: spec/template/metadata/labels/app}
      - {kind: StatefulSet, path: spec/selector/matchLabels/app}
      - kind: StatefulSet
        path: spec/template/spec/affinity/podAntiAffinity/preferredDuringSchedulingIgnoredDuringExecution/podAffinityTerm/labelSelector/matchLabels/app
      - {kind: Service, path: spec/selector/app}
      - {kind: PodDisruptionBudget, path: spec/selector/matchLabels/app}
