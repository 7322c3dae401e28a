# Three members with mutual TLS. Build an image that has lessor-server, and create the secrets lessor-client-tls and
# lessor-peer-tls, each with ca.crt, tls.crt and tls.key. Give them different authorities: a peer has full access to
# the log. The certificates name lessor-0.lessor, lessor-1.lessor and lessor-2.lessor.
# A pod whose volume is lost fails on every start; replace that member under a new name.
apiVersion: v1
kind: Service
metadata: { name: lessor }
spec:
  clusterIP: None
  publishNotReadyAddresses: true # members must reach each other before any is ready
  selector: { app: lessor }
  ports: [{ name: clients, port: 2379 }, { name: peers, port: 2380 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: lessor }
spec:
  serviceName: lessor
  replicas: 3
  podManagementPolicy: Parallel # one member alone has no quorum
  selector: { matchLabels: { app: lessor } }
  template:
    metadata: { labels: { app: lessor } }
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - { labelSelector: { matchLabels: { app: lessor } }, topologyKey: kubernetes.io/hostname }
      containers:
        - name: lessor-server
          image: your-registry/lessor-server
          command: [lessor-server]
          args:
            - --data-dir=/var/lib/lessor/data
            - --initial-cluster=lessor-0=https://lessor-0.lessor:2380,lessor-1=https://lessor-1.lessor:2380,lessor-2=https://lessor-2.lessor:2380
            - --listen-peer-urls=https://0.0.0.0:2380
            - --listen-client-urls=https://0.0.0.0:2379
            - --advertise-client-urls=https://$(ETCD_NAME).lessor:2379
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --cert-file=/tls/client/tls.crt
            - --key-file=/tls/client/tls.key
            - --trusted-ca-file=/tls/client/ca.crt
            - --peer-cert-file=/tls/peer/tls.crt
            - --peer-key-file=/tls/peer/tls.key
            - --peer-trusted-ca-file=/tls/peer/ca.crt
          env:
            - { name: ETCD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
          readinessProbe: { httpGet: { path: /health, port: 2381 } }
          livenessProbe: { httpGet: { path: /version, port: 2381 }, initialDelaySeconds: 60 }
          volumeMounts:
            - { name: data, mountPath: /var/lib/lessor }
            - { name: client-tls, mountPath: /tls/client, readOnly: true }
            - { name: peer-tls, mountPath: /tls/peer, readOnly: true }
      volumes:
        - { name: client-tls, secret: { secretName: lessor-client-tls } }
        - { name: peer-tls, secret: { secretName: lessor-peer-tls } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 8Gi } } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: lessor }
spec: { maxUnavailable: 1, selector: { matchLabels: { app: lessor } } }
