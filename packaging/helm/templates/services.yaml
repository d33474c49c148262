apiVersion: v1
kind: Service
metadata:
  name: {{ include "paxos.name" . }}
  labels:
    {{- include "paxos.labels" . | nindent 4 }}
spec:
  type: ClusterIP
  selector:
    {{- include "paxos.memberLabels" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "paxos.name" . }}-peers
  labels:
    {{- include "paxos.memberLabels" . | nindent 4 }}
spec:
  clusterIP: None
  # Members must find each other before they have a quorum, and so before they are ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "paxos.memberLabels" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
    - {name: metrics, port: 2381, targetPort: metrics}
