# kubectl apply -k docs/deploy/kubernetes/consume --namespace NAME
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - consumer.yaml
images:
  - name: holon
    newName: registry.example/holon # the registry that you pushed the image to
    newTag: "0.18.0"
configMapGenerator:
  - name: holon-consumer-flows
    files: [flows.py]
secretGenerator:
  - name: holon-consumer-broker
    files: [secrets/redis-url]
