{{- /*
The permission to bootstrap is a ConfigMap that exists only during `helm install`. It is a hook,
and not a part of the release, because `helm rollback` to the first revision would bring that back.
*/ -}}
{{- $name := include "paxos.name" . }}
{{- if include "paxos.bootstraps" . }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-bootstrap
  labels:
    {{- include "paxos.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install
data:
  ETCD_INITIAL_CLUSTER_STATE: new
---
# Ends when the cluster has formed.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-wait
  labels:
    {{- include "paxos.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 20
  template:
    metadata:
      labels:
        {{- include "paxos.jobLabels" . | nindent 8 }}
    spec:
      {{- include "paxos.pod" . | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        - name: wait
          image: {{ include "paxos.image" . }}
          command: [paxos-kv, get, health]
          {{- include "paxos.jobContainer" . | nindent 10 }}
      volumes:
        {{- include "paxos.clientVolumes" . | nindent 8 }}
{{- end }}

{{- if or .Values.bootstrap .Release.IsUpgrade }}
---
# Withdraws the permission: Helm deletes the ConfigMap of this name, and then this one, too. The
# other events clean up after an installation that has failed.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-bootstrap
  labels:
    {{- include "paxos.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback,post-delete
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
