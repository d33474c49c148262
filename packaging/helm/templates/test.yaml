{{- /* For `helm test`. It is left out of a rendered manifest, where it would be an ordinary pod. */ -}}
{{- if include "paxos.seesCluster" . -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "paxos.name" . }}-test
  labels:
    {{- include "paxos.jobLabels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  {{- include "paxos.pod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: test
      image: {{ include "paxos.image" . }}
      # A linearizable read, so it needs the login and a quorum. The key need not exist.
      command: [paxos-kv, get, health]
      {{- include "paxos.jobContainer" . | nindent 6 }}
  volumes:
    {{- include "paxos.clientVolumes" . | nindent 4 }}
{{- end }}
