# kubectl apply -k docs/deploy/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: holon
resources:
  - namespace.yaml
  - coordinator.yaml
  - worker.yaml
# For an existing group whose addresses have no namespace (see docs/deploy.md):
# patches:
#   - path: short-names.yaml
images:
  - name: holon
    newName: registry.example/holon # the registry that you pushed the image to
    newTag: "0.18.0"
configMapGenerator:
  - name: holon-flows
    files: [flows.py]
secretGenerator:
  - name: holon-coordinator-key
    files: [keys/coordinator.key_secret]
  - name: holon-worker-key
    files: [keys/worker.key_secret]
  - name: holon-known-keys # public keys
    files: [keys/coordinator.key, keys/worker.key, keys/client.key]
    # Running nodes reload these keys, so adding one does not restart the pods.
    options: { disableNameSuffixHash: true }
