{{- $name := include "paxos.name" . }}
{{- if .Values.backup.schedule }}
{{- if not .Values.backup.claim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backups
  labels:
    {{- include "paxos.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.className }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources:
    requests: {storage: {{ .Values.backup.size }}}
---
# Many storage classes bind a claim only for its first pod. Without this one, `helm --wait` would
# wait for the first backup. Its name changes with the revision, because a Job is immutable.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-bind-{{ .Release.Revision }}
  labels:
    {{- include "paxos.labels" . | nindent 4 }}
spec:
  template:
    metadata:
      labels:
        {{- include "paxos.jobLabels" . | nindent 8 }}
    spec:
      {{- include "paxos.pod" . | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        - name: bind
          image: {{ include "paxos.image" . }}
          command: [paxos-kv, --version]
          {{- include "paxos.jobContainer" . | nindent 10 }}
            - name: backups
              mountPath: /backups
      volumes:
        {{- include "paxos.clientVolumes" . | nindent 8 }}
        - name: backups
          persistentVolumeClaim:
            claimName: {{ $name }}-backups
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels:
    {{- include "paxos.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A job that hangs would prevent all later backups.
      activeDeadlineSeconds: 7200
      template:
        metadata:
          labels:
            {{- include "paxos.jobLabels" . | nindent 12 }}
        spec:
          {{- include "paxos.pod" . | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              image: {{ .Values.image.repository }}:{{ .Values.backup.imageTag | default .Values.image.tag | default .Chart.AppVersion }}
              command: [paxos-kv, backup, --into, /backups, --keep, {{ .Values.backup.keep | int | quote }}]
              {{- include "paxos.jobContainer" . | nindent 14 }}
                - name: backups
                  mountPath: /backups
          volumes:
            {{- include "paxos.clientVolumes" . | nindent 12 }}
            - name: backups
              persistentVolumeClaim:
                claimName: {{ .Values.backup.claim | default (printf "%s-backups" $name) | quote }}
{{- end }}
