apiVersion: apps/v1
kind: Deployment
metadata:
  name: holon-worker
  labels: { app.kubernetes.io/name: holon-worker }
spec: # no `replicas` here: the autoscaler sets it
  strategy:
    rollingUpdate: { maxSurge: 25%, maxUnavailable: 0 }
  selector:
    matchLabels: { app.kubernetes.io/name: holon-worker }
  template:
    metadata:
      labels: { app.kubernetes.io/name: holon-worker }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "8080" }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      shareProcessNamespace: true # as process 1, holon would miss a SIGTERM while it starts
      terminationGracePeriodSeconds: 150 # must be longer than HOLON_DRAIN_TIMEOUT
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001 # lets the process read the keys
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: worker
          image: holon
          args: [worker, /flows/flows.py, --json]
          env:
            - name: HOLON_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            # Workers connect to the coordinators, so they need no stable address.
            - name: HOLON_JOIN
              value: >-
                tcp://holon-coordinator-0.holon-coordinator.$(POD_NAMESPACE):7400?peer=coordinator,
                tcp://holon-coordinator-1.holon-coordinator.$(POD_NAMESPACE):7400?peer=coordinator,
                tcp://holon-coordinator-2.holon-coordinator.$(POD_NAMESPACE):7400?peer=coordinator
            - { name: HOLON_CONCURRENCY, value: "2" } # match the CPUs in `resources`
            # For CPU-bound flows, which would share one core as threads:
            # - { name: HOLON_ISOLATION, value: process }
            - { name: HOLON_SECURITY, value: /keys/own/worker.key_secret }
            - { name: HOLON_AUTHORIZED, value: /keys/known }
            - { name: HOLON_HEALTH, value: "0.0.0.0:8080" }
            - { name: HOLON_DRAIN_TIMEOUT, value: 120s } # longer than most tasks take
            - { name: HOLON_LOG_FORMAT, value: json }
          ports:
            - { name: health, containerPort: 8080 }
          startupProbe:
            httpGet: { path: /healthz, port: health }
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe: # restarts the worker if a flow blocks the event loop for a minute
            httpGet: { path: /healthz, port: health }
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: health }
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: { cpu: "2", memory: 1Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: flows, mountPath: /flows, readOnly: true }
            - { name: own-key, mountPath: /keys/own, readOnly: true }
            - { name: known-keys, mountPath: /keys/known, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: flows
          configMap: { name: holon-flows }
        - name: own-key
          secret: { secretName: holon-worker-key, defaultMode: 0440 }
        - name: known-keys
          secret: { secretName: holon-known-keys, defaultMode: 0440 }
        - name: tmp
          emptyDir: {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holon-worker
spec:
  maxUnavailable: 25%
  unhealthyPodEvictionPolicy: AlwaysAllow # no worker is ready while the coordinators are away
  selector:
    matchLabels: { app.kubernetes.io/name: holon-worker }
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: holon-worker
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: holon-worker }
  minReplicas: 2
  maxReplicas: 20
  metrics:
    - type: External
      external:
        metric: { name: holon_tasks_waiting } # exposed by the leading coordinator
        target: { type: AverageValue, averageValue: "100" } # waiting tasks per worker
  behavior:
    scaleDown:
      stabilizationWindowSeconds: 300
