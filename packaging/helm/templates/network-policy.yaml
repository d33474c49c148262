{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "paxos.name" . }}
  labels:
    {{- include "paxos.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "paxos.memberLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Without TLS, whoever reaches the peer port can act as a member.
    - ports:
        - port: 2380
      from:
        - podSelector:
            matchLabels:
              {{- include "paxos.memberLabels" . | nindent 14 }}
    - ports:
        - port: 2379
      from:
        {{- with .Values.networkPolicy.clients }}
        - podSelector:
            matchLabels:
              {{- include "paxos.labels" $ | nindent 14 }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        # Every pod of this namespace.
        - podSelector: {}
        {{- end }}
    # Metrics. The kubelet's probes come from the pod's own host, which no policy blocks.
    - ports:
        - port: 2381
      from:
        {{- if .Values.networkPolicy.metrics }}
        {{- toYaml .Values.networkPolicy.metrics | nindent 8 }}
        {{- else }}
        - podSelector: {}
        {{- if .Values.monitoring.serviceMonitor }}
        # The pods of the Prometheus Operator, which usually have a namespace of their own.
        - namespaceSelector: {}
          podSelector:
            matchExpressions:
              - {key: app.kubernetes.io/name, operator: In, values: [prometheus, prometheus-agent]}
        {{- end }}
        {{- end }}
{{- end }}
