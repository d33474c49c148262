{{- $name := include "paxos.name" . }}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- merge (dict) (include "paxos.labels" . | fromYaml) .Values.monitoring.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "paxos.memberLabels" . | nindent 6 }}
  endpoints:
    - port: metrics
      interval: 15s
      relabelings:
        # The alerts need one job for each cluster, whose name begins with "paxos".
        - action: replace
          targetLabel: job
          replacement: paxos/{{ .Release.Namespace }}/{{ $name }}
        # A pod keeps its name when it gets a new address.
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels:
    {{- merge (dict) (include "paxos.labels" . | fromYaml) .Values.monitoring.labels | toYaml | nindent 4 }}
spec:
  {{- .Files.Get "files/alerts.yml" | trim | nindent 2 }}
{{- end }}
