apiVersion: v1
kind: Service
metadata:
  name: holon-coordinator
  labels: { app.kubernetes.io/name: holon-coordinator }
spec:
  clusterIP: None
  # Coordinators must find each other before they can elect a leader and become ready.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: holon-coordinator }
  ports:
    - { name: holon, port: 7400, targetPort: holon }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: holon-coordinator
  labels: { app.kubernetes.io/name: holon-coordinator }
spec:
  replicas: 3 # must match the number of addresses in HOLON_MEMBERS
  serviceName: holon-coordinator
  podManagementPolicy: Parallel # the first pod is not ready until it has found a second one
  # DNS caches a pod's old address for 30 seconds. A rolling update that stopped the next pod sooner
  # would leave no majority that can reach each other.
  minReadySeconds: 35
  selector:
    matchLabels: { app.kubernetes.io/name: holon-coordinator }
  template:
    metadata:
      labels: { app.kubernetes.io/name: holon-coordinator }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "8080" }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      shareProcessNamespace: true # as process 1, holon would miss a SIGTERM while it starts
      terminationGracePeriodSeconds: 45 # must be longer than HOLON_DRAIN_TIMEOUT
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001 # lets the process read the keys and write to the volume
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway # use DoNotSchedule if you have three or more machines
          labelSelector:
            matchLabels: { app.kubernetes.io/name: holon-coordinator }
      containers:
        - name: coordinator
          image: holon
          args: [coordinator, --json]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - { name: HOLON_BIND, value: "tcp://0.0.0.0:7400" }
            # The members of the group are named after these addresses: do not change them later.
            - name: HOLON_ADVERTISE
              value: tcp://$(POD_NAME).holon-coordinator.$(POD_NAMESPACE):7400
            - name: HOLON_MEMBERS
              value: >-
                tcp://holon-coordinator-0.holon-coordinator.$(POD_NAMESPACE):7400,
                tcp://holon-coordinator-1.holon-coordinator.$(POD_NAMESPACE):7400,
                tcp://holon-coordinator-2.holon-coordinator.$(POD_NAMESPACE):7400
            - { name: HOLON_DATA_DIR, value: /data/jobs }
            - { name: HOLON_SECURITY, value: /keys/own/coordinator.key_secret }
            - { name: HOLON_AUTHORIZED, value: /keys/known }
            - { name: HOLON_HEALTH, value: "0.0.0.0:8080" }
            - { name: HOLON_DRAIN_TIMEOUT, value: 30s }
            - { name: HOLON_LOG_FORMAT, value: json }
          ports:
            - { name: holon, containerPort: 7400 }
            - { name: health, containerPort: 8080 }
          startupProbe: # allows five minutes, because loading many jobs can be slow
            httpGet: { path: /healthz, port: health }
            periodSeconds: 2
            failureThreshold: 150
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
            requests: { cpu: 500m, memory: 512Mi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: own-key, mountPath: /keys/own, readOnly: true }
            - { name: known-keys, mountPath: /keys/known, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: own-key
          secret: { secretName: holon-coordinator-key, defaultMode: 0440 }
        - name: known-keys
          secret: { secretName: holon-known-keys, defaultMode: 0440 }
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holon-coordinator
spec:
  maxUnavailable: 1 # two of three are a majority
  selector:
    matchLabels: { app.kubernetes.io/name: holon-coordinator }
