{{/* The name of the StatefulSet and of the clients' Service. Other names begin with it. */}}
{{- define "paxos.name" -}}
{{- $name := ternary .Release.Name (printf "%s-paxos" .Release.Name) (contains "paxos" .Release.Name) -}}
{{- if or (gt (len $name) 45) (not (regexMatch "^[a-z][-a-z0-9]*$" $name)) -}}
{{- fail (printf "the name %q must begin with a letter, and have no dot and at most 45 characters: choose another release name" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "paxos.labels" -}}
app.kubernetes.io/name: paxos
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* Selects the members, and not the pods of jobs. */}}
{{- define "paxos.memberLabels" -}}
{{ include "paxos.labels" . }}
app.kubernetes.io/component: member
{{- end -}}

{{- define "paxos.jobLabels" -}}
{{ include "paxos.labels" . }}
app.kubernetes.io/component: job
{{- end -}}

{{/*
Not empty if Helm talks to a cluster. Under `helm template`, `lookup` returns an empty map, and not
even an empty list.
*/}}
{{- define "paxos.seesCluster" -}}
{{- $namespace := .Release.Namespace -}}
{{- if lookup "v1" "ConfigMap" $namespace (include "paxos.name" .) -}}
true
{{- else if lookup "v1" "PersistentVolumeClaim" $namespace "" -}}
true
{{- end -}}
{{- end -}}

{{/* The name of a member's volume claim, if one exists. */}}
{{- define "paxos.existingClaim" -}}
{{- $pattern := printf "^data-%s-[0-9]+$" (include "paxos.name" .) -}}
{{- $found := "" -}}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items -}}
{{- if regexMatch $pattern .metadata.name }}{{ $found = .metadata.name }}{{ end -}}
{{- end -}}
{{- $found -}}
{{- end -}}

{{/*
The Secret with the password of `root`, or nothing if the user has opted out. Only `false` opts out:
with --reuse-values, the values of an older chart have no auth.enabled.
*/}}
{{- define "paxos.rootSecret" -}}
{{- if ne (toString .Values.auth.enabled) "false" -}}
{{ .Values.auth.secretName | default (printf "%s-root" (include "paxos.name" .)) }}
{{- end -}}
{{- end -}}

{{- define "paxos.clientScheme" -}}
{{ if .Values.tls.secretName }}https{{ else }}http{{ end }}
{{- end -}}

{{/* The scheme of the peer URLs of the installed release, if there is one. */}}
{{- define "paxos.installedPeerScheme" -}}
{{- dig "data" "ETCD_LISTEN_PEER_URLS" "" (lookup "v1" "ConfigMap" .Release.Namespace (include "paxos.name" .)) | splitList ":" | first -}}
{{- end -}}

{{- define "paxos.peerScheme" -}}
{{- if .Values.tls.secretName -}}
https
{{- else if kindIs "bool" .Values.tls.peers -}}
{{ ternary "https" "http" .Values.tls.peers }}
{{- else -}}
{{ include "paxos.installedPeerScheme" . | default (ternary "http" "https" (empty (include "paxos.rootSecret" .))) }}
{{- end -}}
{{- end -}}

{{/* The Secret with the members' certificate, if it serves only for the connections between them. */}}
{{- define "paxos.peerSecret" -}}
{{- if and (eq (include "paxos.peerScheme" .) "https") (not .Values.tls.secretName) -}}
{{ include "paxos.name" . }}-peer-tls
{{- end -}}
{{- end -}}

{{/* The pods' domain. Kubernetes expands the variable, so the manifest fits any namespace. */}}
{{- define "paxos.domain" -}}
{{ include "paxos.name" . }}-peers.$(POD_NAMESPACE).svc
{{- end -}}

{{- define "paxos.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{/* Not empty while the installation may bootstrap. An upgrade often inherits the old values. */}}
{{- define "paxos.bootstraps" -}}
{{ if and .Values.bootstrap .Release.IsInstall }}true{{ end }}
{{- end -}}

{{/* What the pods of members and of jobs have in common. */}}
{{- define "paxos.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- end -}}

{{- define "paxos.container" -}}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/* The variables with which `paxos-kv` reaches the cluster, in jobs and in `kubectl exec`. */}}
{{- define "paxos.clientEnv" -}}
- name: POD_NAMESPACE
  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
{{- $endpoints := list }}
{{- range $index := until (int .Values.replicas) }}
{{- $host := printf "%s-%d.%s" (include "paxos.name" $) $index (include "paxos.domain" $) }}
{{- $endpoints = append $endpoints (printf "%s://%s:2379" (include "paxos.clientScheme" $) $host) }}
{{- end }}
- name: PAXOS_ENDPOINTS
  value: {{ join "," $endpoints }}
{{- if .Values.tls.secretName }}
- name: PAXOS_CA
  value: /etc/paxos/tls/ca.crt
{{- end }}
{{- if .Values.tls.clientCertificates }}
- name: PAXOS_CERT
  value: /etc/paxos/tls/tls.crt
- name: PAXOS_CERT_KEY
  value: /etc/paxos/tls/tls.key
{{- end }}
{{- if include "paxos.rootSecret" . }}
- name: PAXOS_USER
  value: root
- name: PAXOS_PASSWORD
  valueFrom:
    secretKeyRef:
      name: {{ include "paxos.rootSecret" . | quote }}
      key: {{ .Values.auth.secretKey | quote }}
{{- end }}
{{- end -}}

{{- define "paxos.clientMounts" -}}
- name: tmp
  mountPath: /tmp
{{- if .Values.tls.secretName }}
- name: tls
  mountPath: /etc/paxos/tls
  readOnly: true
{{- end }}
{{- end -}}

{{- define "paxos.clientVolumes" -}}
- name: tmp
  emptyDir: {}
{{- if .Values.tls.secretName }}
- name: tls
  secret:
    secretName: {{ .Values.tls.secretName | quote }}
    defaultMode: 0440
{{- end }}
{{- end -}}

{{/* A container of a job, without its name, image and command. More volume mounts may follow. */}}
{{- define "paxos.jobContainer" -}}
{{ include "paxos.container" . }}
resources:
  requests: {cpu: 50m, memory: 64Mi}
env:
  {{- include "paxos.clientEnv" . | nindent 2 }}
volumeMounts:
  {{- include "paxos.clientMounts" . | nindent 2 }}
{{- end -}}
