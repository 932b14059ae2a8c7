apiVersion: v1
kind: Namespace
metadata:
  name: holon
  labels:
    pod-security.kubernetes.io/enforce: restricted
