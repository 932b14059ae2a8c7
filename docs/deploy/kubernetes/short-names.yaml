# Keeps the addresses, and so the member names, of a group that was created without the namespace
# in them. Enable it in kustomization.yaml.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: holon-coordinator
spec:
  template:
    spec:
      containers:
        - name: coordinator
          env:
            # A patch moves its variables to the front, and $(POD_NAME) must be defined before use.
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: HOLON_ADVERTISE
              value: tcp://$(POD_NAME).holon-coordinator:7400
            - name: HOLON_MEMBERS
              value: >-
                tcp://holon-coordinator-0.holon-coordinator:7400,
                tcp://holon-coordinator-1.holon-coordinator:7400,
                tcp://holon-coordinator-2.holon-coordinator:7400
