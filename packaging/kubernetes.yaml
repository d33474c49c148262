# The chart with its default values, written by packaging/render-chart.
# It needs the Secrets paxos-root and paxos-peer-tls, and a new cluster needs a further step:
# see "Without Helm" in docs/operate/containers/kubernetes.md.
---
# Source: paxos/templates/network-policy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: paxos
  labels:
    app.kubernetes.io/name: paxos
    app.kubernetes.io/instance: "paxos"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: paxos
      app.kubernetes.io/instance: "paxos"
      app.kubernetes.io/component: member
  policyTypes: [Ingress]
  ingress:
    # Without TLS, whoever reaches the peer port can act as a member.
    - ports:
        - port: 2380
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: paxos
              app.kubernetes.io/instance: "paxos"
              app.kubernetes.io/component: member
    - ports:
        - port: 2379
      from:
        # Every pod of this namespace.
        - podSelector: {}
    # Metrics. The kubelet's probes come from the pod's own host, which no policy blocks.
    - ports:
        - port: 2381
      from:
        - podSelector: {}
---
# Source: paxos/templates/disruption-budget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: paxos
  labels:
    app.kubernetes.io/name: paxos
    app.kubernetes.io/instance: "paxos"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: paxos
      app.kubernetes.io/instance: "paxos"
      app.kubernetes.io/component: member
---
# Source: paxos/templates/statefulset.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: paxos
  labels:
    app.kubernetes.io/name: paxos
    app.kubernetes.io/instance: "paxos"
data:
  ETCD_LISTEN_PEER_URLS: https://0.0.0.0:2380
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_METRICS_URLS: http://0.0.0.0:2381
  # A member with an empty volume can only join. The ConfigMap paxos-bootstrap overrides this.
  ETCD_INITIAL_CLUSTER_STATE: existing
---
# Source: paxos/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: paxos
  labels:
    app.kubernetes.io/name: paxos
    app.kubernetes.io/instance: "paxos"
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: paxos
    app.kubernetes.io/instance: "paxos"
    app.kubernetes.io/component: member
  ports:
    - {name: client, port: 2379, targetPort: client}
---
# Source: paxos/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: paxos-peers
  labels:
    app.kubernetes.io/name: paxos
    app.kubernetes.io/instance: "paxos"
    app.kubernetes.io/component: member
spec:
  clusterIP: None
  # Members must find each other before they have a quorum, and so before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: paxos
    app.kubernetes.io/instance: "paxos"
    app.kubernetes.io/component: member
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
    - {name: metrics, port: 2381, targetPort: metrics}
---
# Source: paxos/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: paxos
  labels:
    app.kubernetes.io/name: paxos
    app.kubernetes.io/instance: "paxos"
spec:
  replicas: 3
  serviceName: paxos-peers
  # A member is ready only with a quorum, so the members must start together.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: paxos
      app.kubernetes.io/instance: "paxos"
      app.kubernetes.io/component: member
  template:
    metadata:
      labels:
        app.kubernetes.io/name: paxos
        app.kubernetes.io/instance: "paxos"
        app.kubernetes.io/component: member
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: paxos
                    app.kubernetes.io/instance: "paxos"
                    app.kubernetes.io/component: member
      containers:
        - name: paxos
          image: localhost/paxos/etcd:3.7.1-paxos.0.6.1
          command: [/usr/local/bin/etcd]
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          envFrom:
            - configMapRef: {name: paxos}
            - configMapRef: {name: paxos-bootstrap, optional: true}
          # Variables, not flags: after a rollback, an older release ignores those that it does not know.
          env:
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: PAXOS_ENDPOINTS
              value: http://paxos-0.paxos-peers.$(POD_NAMESPACE).svc:2379,http://paxos-1.paxos-peers.$(POD_NAMESPACE).svc:2379,http://paxos-2.paxos-peers.$(POD_NAMESPACE).svc:2379
            - name: PAXOS_USER
              value: root
            - name: PAXOS_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: "paxos-root"
                  key: "password"
            - name: ETCD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: ETCD_REQUIRE_CHECKED
              value: "true"
            - name: ETCD_DATA_DIR
              value: /var/lib/etcd
            - name: ETCD_INITIAL_CLUSTER_TOKEN
              value: paxos.$(POD_NAMESPACE)
            - name: ETCD_INITIAL_CLUSTER
              value: paxos-0=https://paxos-0.paxos-peers.$(POD_NAMESPACE).svc:2380,paxos-1=https://paxos-1.paxos-peers.$(POD_NAMESPACE).svc:2380,paxos-2=https://paxos-2.paxos-peers.$(POD_NAMESPACE).svc:2380
            - name: ETCD_INITIAL_ADVERTISE_PEER_URLS
              value: https://$(ETCD_NAME).paxos-peers.$(POD_NAMESPACE).svc:2380
            - name: ETCD_ADVERTISE_CLIENT_URLS
              value: http://$(ETCD_NAME).paxos-peers.$(POD_NAMESPACE).svc:2379
            - name: ETCD_PEER_CERT_FILE
              value: /etc/paxos/peer-tls/tls.crt
            - name: ETCD_PEER_KEY_FILE
              value: /etc/paxos/peer-tls/tls.key
            - name: ETCD_PEER_TRUSTED_CA_FILE
              value: /etc/paxos/peer-tls/ca.crt
            - name: ETCD_PEER_CLIENT_CERT_AUTH
              value: "true"
            - name: ETCD_INITIAL_ROOT_PASSWORD_FILE
              value: /etc/paxos/auth/password
          # A large store takes minutes to load. /livez passes without a quorum.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 10
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 1Gi
          volumeMounts:
            - name: data
              mountPath: /var/lib/etcd
            - name: tmp
              mountPath: /tmp
            - name: peer-tls
              mountPath: /etc/paxos/peer-tls
              readOnly: true
            - name: auth
              mountPath: /etc/paxos/auth
              readOnly: true
      volumes:
        - name: tmp
          emptyDir: {}
        - name: peer-tls
          secret:
            secretName: "paxos-peer-tls"
            defaultMode: 0440
        - name: auth
          secret:
            secretName: "paxos-root"
            defaultMode: 0440
            items:
              - {key: "password", path: password}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 8Gi}
