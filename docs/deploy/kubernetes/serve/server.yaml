apiVersion: v1
kind: Service
metadata:
  name: holon-server
  labels: { app.kubernetes.io/name: holon-server }
spec:
  selector: { app.kubernetes.io/name: holon-server }
  ports:
    - { name: http, port: 80, targetPort: http }
    - { name: grpc, port: 9000, targetPort: grpc, appProtocol: kubernetes.io/h2c }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: holon-server
  labels: { app.kubernetes.io/name: holon-server }
spec:
  replicas: 3
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels: { app.kubernetes.io/name: holon-server }
  template:
    metadata:
      labels: { app.kubernetes.io/name: holon-server }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "8080" }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      shareProcessNamespace: true # as process 1, holon would miss a SIGTERM while it starts
      terminationGracePeriodSeconds: 55 # must be longer than the drain delay and timeout
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001 # lets the process read the secret
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: server
          image: holon
          args: [serve, /flows/flows.py, --http, "0.0.0.0:8000", --grpc, "0.0.0.0:9000", --json]
          env:
            - { name: HOLON_TOKENS_FILE, value: /secrets/tokens }
            # Each replica has its own idempotency keys, unless they share a store:
            # - { name: HOLON_IDEMPOTENCY_STORE, value: "redis://redis:6379" }
            - { name: HOLON_DRAIN_DELAY, value: 10s } # until the Service has stopped sending calls
            - { name: HOLON_DRAIN_TIMEOUT, value: 30s }
            # The serving ports close after the delay, so all probes must use this one.
            - { name: HOLON_HEALTH, value: "0.0.0.0:8080" }
            - { name: HOLON_LOG_FORMAT, value: json }
          ports:
            - { name: http, containerPort: 8000 }
            - { name: grpc, containerPort: 9000 }
            - { name: health, containerPort: 8080 }
          startupProbe:
            httpGet: { path: /healthz, port: health }
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe: # restarts the pod if a flow blocks the event loop for a minute
            httpGet: { path: /healthz, port: health }
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: health }
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: { cpu: "1", memory: 512Mi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: flows, mountPath: /flows, readOnly: true }
            - { name: secrets, mountPath: /secrets, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: flows
          configMap: { name: holon-server-flows }
        - name: secrets
          secret: { secretName: holon-server-tokens, defaultMode: 0440 }
        - name: tmp
          emptyDir: {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holon-server
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app.kubernetes.io/name: holon-server }
