apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "paxos.name" . }}
  labels:
    {{- include "paxos.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "paxos.memberLabels" . | nindent 6 }}
