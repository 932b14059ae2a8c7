# kubectl apply -k docs/deploy/kubernetes/serve --namespace NAME
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - server.yaml
images:
  - name: holon
    newName: registry.example/holon # the registry that you pushed the image to
    newTag: "0.18.0"
configMapGenerator:
  - name: holon-server-flows
    files: [flows.py]
secretGenerator:
  - name: holon-server-tokens
    files: [secrets/tokens]
