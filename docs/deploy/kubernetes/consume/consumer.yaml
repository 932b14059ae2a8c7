apiVersion: apps/v1
kind: Deployment
metadata:
  name: holon-consumer
  labels: { app.kubernetes.io/name: holon-consumer }
spec:
  replicas: 3
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels: { app.kubernetes.io/name: holon-consumer }
  template:
    metadata:
      labels: { app.kubernetes.io/name: holon-consumer }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "8080" }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      shareProcessNamespace: true # as process 1, holon would miss a SIGTERM while it starts
      terminationGracePeriodSeconds: 90 # the drain timeout, and time to leave the group
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001 # lets the process read the secret
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: consumer
          image: holon
          args:
            - consume
            - /flows/flows.py:count_words
            - --stream=texts # for Kafka: --topic=texts
            - --group=count-words
            - --output=counts
            - --dlq=texts.dead
            - --flow-timeout=30s
            - --json
          env:
            - { name: HOLON_REDIS_URL_FILE, value: /secrets/redis-url }
            # For Kafka, instead:
            # - { name: HOLON_KAFKA_BOOTSTRAP, value: "kafka:9092" }
            # - { name: HOLON_KAFKA_CLIENT, value: /secrets/kafka.toml }
            - { name: HOLON_CONCURRENCY, value: "10" }
            - { name: HOLON_DRAIN_TIMEOUT, value: 45s } # longer than --flow-timeout
            - { name: HOLON_HEALTH, value: "0.0.0.0:8080" }
            - { name: HOLON_LOG_FORMAT, value: json }
          ports:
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
          configMap: { name: holon-consumer-flows }
        - name: secrets
          secret: { secretName: holon-consumer-broker, defaultMode: 0440 }
        - name: tmp
          emptyDir: {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holon-consumer
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # no consumer is ready while the broker is unreachable
  selector:
    matchLabels: { app.kubernetes.io/name: holon-consumer }
