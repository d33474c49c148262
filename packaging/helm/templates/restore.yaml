{{- if and (include "paxos.bootstraps" .) .Values.restore.claim -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "paxos.name" . }}-restore
  labels:
    {{- include "paxos.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-weight: "2"
spec:
  backoffLimit: 2
  # The log names the backup. Afterwards the pod must go, or it would keep the claim in use.
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        {{- include "paxos.jobLabels" . | nindent 8 }}
    spec:
      {{- include "paxos.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: restore
          image: {{ include "paxos.image" . }}
          # With --resume, a second attempt continues the first.
          command: [paxos-kv, restore, --resume, {{ printf "/backups/%s" .Values.restore.file | quote }}]
          {{- include "paxos.jobContainer" . | nindent 10 }}
            - name: backups
              mountPath: /backups
              readOnly: true
      volumes:
        {{- include "paxos.clientVolumes" . | nindent 8 }}
        - name: backups
          persistentVolumeClaim:
            claimName: {{ .Values.restore.claim | quote }}
{{- end }}
