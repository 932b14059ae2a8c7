# The gateways take HTTP requests, and ask the keys. They find the hosts in the store.
apiVersion: v1
kind: Service
metadata:
  name: holon-gateway
  labels: { app.kubernetes.io/name: holon-gateway }
spec:
  selector: { app.kubernetes.io/name: holon-gateway }
  ports:
    - { name: http, port: 80, targetPort: http }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: holon-gateway
  labels: { app.kubernetes.io/name: holon-gateway }
spec:
  replicas: 2
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels: { app.kubernetes.io/name: holon-gateway }
  template:
    metadata:
      labels: { app.kubernetes.io/name: holon-gateway }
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
        fsGroup: 10001 # lets the process read the secrets
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: gateway
          image: holon
          args: [serve, /flows/gateway.py, --http, "0.0.0.0:8000", --json]
          env:
            # gateway.py reads these three.
            - { name: GATEWAY_STORE_FILE, value: /store/store-url }
            - { name: GATEWAY_KEY, value: /keys/own/gateway.key_secret }
            - { name: GATEWAY_AUTHORIZED, value: /keys/known }
            - { name: HOLON_TOKENS_FILE, value: /secrets/tokens }
            - { name: HOLON_DRAIN_DELAY, value: 10s } # until the Service has stopped sending calls
            - { name: HOLON_DRAIN_TIMEOUT, value: 30s }
            - { name: HOLON_HEALTH, value: "0.0.0.0:8080" }
            - { name: HOLON_LOG_FORMAT, value: json }
          ports:
            - { name: http, containerPort: 8000 }
            - { name: health, containerPort: 8080 }
          startupProbe:
            httpGet: { path: /healthz, port: health }
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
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
            - { name: own-key, mountPath: /keys/own, readOnly: true }
            - { name: known-keys, mountPath: /keys/known, readOnly: true }
            - { name: store, mountPath: /store, readOnly: true }
            - { name: secrets, mountPath: /secrets, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: flows
          configMap: { name: holon-keyed-code }
        - name: own-key
          secret: { secretName: holon-gateway-key, defaultMode: 0440 }
        - name: known-keys
          secret: { secretName: holon-keyed-known-keys, defaultMode: 0440 }
        - name: store
          secret: { secretName: holon-keyed-store, defaultMode: 0440 }
        - name: secrets
          secret: { secretName: holon-gateway-tokens, defaultMode: 0440 }
        - name: tmp
          emptyDir: {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holon-gateway
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app.kubernetes.io/name: holon-gateway }
