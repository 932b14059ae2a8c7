# The voters grant the hosts their leases. They run none of your code, and keep nothing on disk.
apiVersion: v1
kind: Service
metadata:
  name: holon-voter
  labels: { app.kubernetes.io/name: holon-voter }
spec:
  clusterIP: None
  # A new voter becomes ready once the hosts have found it by its name.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: holon-voter }
  ports:
    - { name: holon, port: 7400, targetPort: holon }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: holon-voter
  labels: { app.kubernetes.io/name: holon-voter }
spec:
  replicas: 3 # must match the seeds, here and in host.yaml and gateway.yaml
  serviceName: holon-voter
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: holon-voter }
  template:
    metadata:
      labels: { app.kubernetes.io/name: holon-voter }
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
        fsGroup: 10001 # lets the process read the secrets
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints: # the loss of two voters stops all keys
        - maxSkew: 1
          # In production, add this line, or two voters may share a machine after a third was away:
          # minDomains: 3
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: { app.kubernetes.io/name: holon-voter }
      containers:
        - name: voter
          image: holon
          args: [node, --name, voter, --json]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - { name: HOLON_BIND, value: "tcp://0.0.0.0:7400" }
            - name: HOLON_ADVERTISE # must be spelled as in the seeds
              value: tcp://$(POD_NAME).holon-voter.$(POD_NAMESPACE):7400
            - name: HOLON_NODE_JOIN
              value: >-
                tcp://holon-voter-0.holon-voter.$(POD_NAMESPACE):7400?peer=voter,
                tcp://holon-voter-1.holon-voter.$(POD_NAMESPACE):7400?peer=voter,
                tcp://holon-voter-2.holon-voter.$(POD_NAMESPACE):7400?peer=voter
            - { name: HOLON_SECURITY, value: /keys/own/voter.key_secret }
            - { name: HOLON_AUTHORIZED, value: /keys/known }
            - { name: HOLON_DRAIN_TIMEOUT, value: 30s }
            - { name: HOLON_HEALTH, value: "0.0.0.0:8080" }
            - { name: HOLON_LOG_FORMAT, value: json }
          ports:
            - { name: holon, containerPort: 7400 }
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
          readinessProbe: # holds a rolling update until the hosts have reached this pod
            httpGet: { path: /readyz, port: health }
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: own-key, mountPath: /keys/own, readOnly: true }
            - { name: known-keys, mountPath: /keys/known, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: own-key
          secret: { secretName: holon-voter-key, defaultMode: 0440 }
        - name: known-keys
          secret: { secretName: holon-keyed-known-keys, defaultMode: 0440 }
        - name: tmp
          emptyDir: {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holon-voter
spec:
  maxUnavailable: 1 # two of three are a majority
  selector:
    matchLabels: { app.kubernetes.io/name: holon-voter }
