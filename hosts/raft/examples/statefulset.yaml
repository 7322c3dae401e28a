# Derive the member ID from the pod's name: its ordinal plus one. A pod whose volume is lost fails on every start;
# replace that member under a new ID.
apiVersion: v1
kind: Service
metadata: { name: leases }
spec:
  clusterIP: None
  publishNotReadyAddresses: true # members must reach each other before any of them serves
  selector: { app: leases }
  ports: [{ name: members, port: 7400 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: leases }
spec:
  serviceName: leases
  replicas: 3
  podManagementPolicy: Parallel # the first election needs all three
  selector: { matchLabels: { app: leases } }
  template:
    metadata: { labels: { app: leases } }
    spec:
      affinity:
        podAntiAffinity: # a node that fails takes one member along
          requiredDuringSchedulingIgnoredDuringExecution:
            - { labelSelector: { matchLabels: { app: leases } }, topologyKey: kubernetes.io/hostname }
      containers:
        - name: member
          image: your-program
          env:
            - { name: NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } } # leases-0
            - { name: MEMBERS, value: "leases-0.leases:7400 leases-1.leases:7400 leases-2.leases:7400" }
          volumeMounts: [{ name: store, mountPath: /var/lib/leases }]
  volumeClaimTemplates:
    - metadata: { name: store }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: leases }
spec: { maxUnavailable: 1, selector: { matchLabels: { app: leases } } }
