# Three members with mutual TLS. Build the image from the Dockerfile beside this file, and create the secrets
# lessor-client-tls and lessor-peer-tls, each with ca.crt, tls.crt and tls.key. Give them different authorities: a peer
# has full access to the log. Both certificates name lessor-0.lessor, lessor-1.lessor and lessor-2.lessor, and that for
# clients also lessor-client. Renewed secrets take effect without a restart.
#
# A pod whose volume is lost exits until its member is removed, and then waits to be added. For lessor-1:
#   admin() {
#     kubectl exec lessor-0 -- lessor-raft "$@" lessor-0=lessor-0.lessor:2380 lessor-1=lessor-1.lessor:2380 \
#       lessor-2=lessor-2.lessor:2380 --authorities /tls/peer/ca.crt --certificate /tls/peer/tls.crt --key /tls/peer/tls.key
#   }
#   admin member remove lessor-1
#   kubectl delete pod lessor-1     # skips the restart delay; wait until it logs "member started"
#   admin member add lessor-1
apiVersion: v1
kind: Service
metadata: { name: lessor }
spec:
  clusterIP: None
  publishNotReadyAddresses: true # members must reach each other before any is ready
  selector: { app: lessor }
  ports: [{ name: clients, port: 2379 }, { name: peers, port: 2380 }]
---
apiVersion: v1
kind: Service
metadata: { name: lessor-client } # only ready members
spec:
  selector: { app: lessor }
  ports: [{ name: clients, port: 2379 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: lessor }
spec:
  serviceName: lessor
  replicas: 3
  podManagementPolicy: Parallel # the first election needs all three
  selector: { matchLabels: { app: lessor } }
  template:
    metadata: { labels: { app: lessor } }
    spec:
      securityContext: { runAsNonRoot: true, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch }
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
          # Opening a large store verifies all of it.
          startupProbe: { httpGet: { path: /livez, port: 2381 }, periodSeconds: 5, failureThreshold: 120 }
          readinessProbe: { httpGet: { path: /health, port: 2381 } }
          livenessProbe: { httpGet: { path: /livez, port: 2381 }, timeoutSeconds: 5 }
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
