# Three nodes in Kubernetes, with their secret and the password of root:
#
#   openssl rand -base64 32 > packaging/kubernetes/cluster
#   openssl rand -base64 24 > packaging/kubernetes/password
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
  - name: bellwether-root
    files: [password]
# Otherwise another secret would restart the nodes one by one, and those with different secrets refuse each other.
generatorOptions: {disableNameSuffixHash: true}
