# kubectl apply -k docs/deploy/kubernetes/keyed --namespace NAME
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - voter.yaml
  - host.yaml
  - gateway.yaml
images:
  - name: holon
    newName: registry.example/holon # the registry that you pushed the image to
    newTag: "0.15.0"
configMapGenerator:
  - name: holon-keyed-code # a change restarts the hosts and the gateways, but not the voters
    files: [counters.py, gateway.py]
secretGenerator:
  - name: holon-voter-key
    files: [keys/voter.key_secret]
  - name: holon-host-key
    files: [keys/host.key_secret]
  - name: holon-gateway-key
    files: [keys/gateway.key_secret]
  - name: holon-keyed-known-keys # public keys
    files: [keys/voter.key, keys/host.key, keys/gateway.key, keys/ops.key]
    # Running nodes reload these keys, so adding one does not restart the pods.
    options: { disableNameSuffixHash: true }
  - name: holon-host-store
    files: [secrets/store-url]
  - name: holon-gateway-tokens
    files: [secrets/tokens]
