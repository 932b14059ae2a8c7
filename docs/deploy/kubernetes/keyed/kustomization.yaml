# kubectl apply -k docs/deploy/kubernetes/keyed --namespace NAME
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - host.yaml
  - gateway.yaml
images:
  - name: holon
    newName: registry.example/holon # the registry that you pushed the image to
    newTag: "0.18.0"
configMapGenerator:
  - name: holon-keyed-code # a change restarts the hosts and the gateways
    files: [counters.py, gateway.py]
secretGenerator:
  - name: holon-host-key
    files: [keys/host.key_secret]
  - name: holon-gateway-key
    files: [keys/gateway.key_secret]
  - name: holon-keyed-known-keys # public keys
    files: [keys/host.key, keys/gateway.key, keys/ops.key]
    # Running nodes reload these keys, so adding one does not restart the pods.
    options: { disableNameSuffixHash: true }
  - name: holon-keyed-store
    files: [secrets/store-url]
  - name: holon-gateway-tokens
    files: [secrets/tokens]
