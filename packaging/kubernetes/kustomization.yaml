# Three nodes in Kubernetes, with their secret:
#
#   openssl rand -base64 32 > packaging/kubernetes/cluster
#   kubectl apply -k packaging/kubernetes
#
# Overlays name this directory in `resources`. They set the image, the size of the volumes, the limits and names.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [bellwether.yaml]
configurations: [names.yaml]
secretGenerator:
  - name: bellwether
    files: [cluster]
# Otherwise another secret would restart the nodes one by one, and those with different secrets refuse each other.
generatorOptions: {disableNameSuffixHash: true}
