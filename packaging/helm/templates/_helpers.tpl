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

{{- define "paxos.scheme" -}}
{{ if .Values.tls.secretName }}https{{ else }}http{{ end }}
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
{{- $endpoints = append $endpoints (printf "%s://%s:2379" (include "paxos.scheme" $) $host) }}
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
{{- if .Values.auth.secretName }}
- name: PAXOS_USER
  value: root
- name: PAXOS_PASSWORD
  valueFrom:
    secretKeyRef:
      name: {{ .Values.auth.secretName | quote }}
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
