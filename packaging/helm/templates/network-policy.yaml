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
      {{- with .Values.networkPolicy.clients }}
      from:
        - podSelector:
            matchLabels:
              {{- include "paxos.labels" $ | nindent 14 }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
    # Probes and metrics.
    - ports:
        - port: 2381
{{- end }}
