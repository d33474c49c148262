{{- $name := include "paxos.name" . }}
{{- $clientScheme := include "paxos.clientScheme" . }}
{{- $peerScheme := include "paxos.peerScheme" . }}
{{- $rootSecret := include "paxos.rootSecret" . }}
{{- $peerSecret := include "paxos.peerSecret" . }}
{{- $domain := include "paxos.domain" . }}
{{- $members := list }}
{{- range $index := until (int .Values.replicas) }}
{{- $members = append $members (printf "%s-%d=%s://%s-%d.%s:2380" $name $index $peerScheme $name $index $domain) }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "paxos.labels" . | nindent 4 }}
data:
  ETCD_LISTEN_PEER_URLS: {{ $peerScheme }}://0.0.0.0:2380
  ETCD_LISTEN_CLIENT_URLS: {{ $clientScheme }}://0.0.0.0:2379
  ETCD_LISTEN_METRICS_URLS: http://0.0.0.0:2381
  # A member with an empty volume can only join. The ConfigMap {{ $name }}-bootstrap overrides this.
  ETCD_INITIAL_CLUSTER_STATE: existing
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "paxos.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  # A member is ready only with a quorum, so the members must start together.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels:
      {{- include "paxos.memberLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "paxos.memberLabels" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "paxos.pod" . | nindent 6 }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: {{ .Values.topologyKey }}
              labelSelector:
                matchLabels:
                  {{- include "paxos.memberLabels" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ .Values.topologyKey }}
                labelSelector:
                  matchLabels:
                    {{- include "paxos.memberLabels" . | nindent 20 }}
          {{- end }}
      containers:
        - name: paxos
          image: {{ include "paxos.image" . }}
          command: [/usr/local/bin/etcd]
          {{- include "paxos.container" . | nindent 10 }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          envFrom:
            - configMapRef: {name: {{ $name }}}
            - configMapRef: {name: {{ $name }}-bootstrap, optional: true}
          # Variables, not flags: after a rollback, an older release ignores those that it does not know.
          env:
            {{- include "paxos.clientEnv" . | nindent 12 }}
            - name: ETCD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: ETCD_REQUIRE_CHECKED
              value: {{ .Values.requireChecked | quote }}
            - name: ETCD_DATA_DIR
              value: /var/lib/etcd
            - name: ETCD_INITIAL_CLUSTER_TOKEN
              value: {{ $name }}.$(POD_NAMESPACE)
            - name: ETCD_INITIAL_CLUSTER
              value: {{ join "," $members }}
            - name: ETCD_INITIAL_ADVERTISE_PEER_URLS
              value: {{ $peerScheme }}://$(ETCD_NAME).{{ $domain }}:2380
            - name: ETCD_ADVERTISE_CLIENT_URLS
              value: {{ $clientScheme }}://$(ETCD_NAME).{{ $domain }}:2379
            {{- if .Values.tls.secretName }}
            - name: ETCD_CERT_FILE
              value: /etc/paxos/tls/tls.crt
            - name: ETCD_KEY_FILE
              value: /etc/paxos/tls/tls.key
            {{- end }}
            {{- if eq $peerScheme "https" }}
            {{- $folder := ternary "tls" "peer-tls" (empty $peerSecret) }}
            - name: ETCD_PEER_CERT_FILE
              value: /etc/paxos/{{ $folder }}/tls.crt
            - name: ETCD_PEER_KEY_FILE
              value: /etc/paxos/{{ $folder }}/tls.key
            - name: ETCD_PEER_TRUSTED_CA_FILE
              value: /etc/paxos/{{ $folder }}/ca.crt
            - name: ETCD_PEER_CLIENT_CERT_AUTH
              value: "true"
            {{- end }}
            {{- if .Values.tls.clientCertificates }}
            - name: ETCD_TRUSTED_CA_FILE
              value: /etc/paxos/tls/ca.crt
            - name: ETCD_CLIENT_CERT_AUTH
              value: "true"
            {{- end }}
            {{- if $rootSecret }}
            - name: ETCD_INITIAL_ROOT_PASSWORD_FILE
              value: /etc/paxos/auth/password
            {{- end }}
            {{- range $variable, $value := .Values.env }}
            - name: {{ $variable | quote }}
              {{- /* Helm would print a large number in a values file as 8.589934592e+09. */}}
              value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}
            {{- end }}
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
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/etcd
            {{- include "paxos.clientMounts" . | nindent 12 }}
            {{- if $peerSecret }}
            - name: peer-tls
              mountPath: /etc/paxos/peer-tls
              readOnly: true
            {{- end }}
            {{- if $rootSecret }}
            - name: auth
              mountPath: /etc/paxos/auth
              readOnly: true
            {{- end }}
      volumes:
        {{- include "paxos.clientVolumes" . | nindent 8 }}
        {{- if $peerSecret }}
        - name: peer-tls
          secret:
            secretName: {{ $peerSecret | quote }}
            defaultMode: 0440
        {{- end }}
        {{- if $rootSecret }}
        - name: auth
          secret:
            secretName: {{ $rootSecret | quote }}
            defaultMode: 0440
            items:
              - {key: {{ .Values.auth.secretKey | quote }}, path: password}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
