{{- /* Refuses values that would do harm, or would have no effect. It renders nothing. */ -}}
{{- if and .Values.tls.clientCertificates (not .Values.tls.secretName) }}
{{- fail "tls.clientCertificates needs tls.secretName" }}
{{- end }}

{{- if and .Release.IsInstall .Values.restore.claim (not .Values.bootstrap) }}
{{- fail "restore.claim needs bootstrap=true, because a backup is restored into a new cluster" }}
{{- end }}
{{- if and .Values.restore.file (not .Values.restore.claim) }}
{{- fail "restore.file needs restore.claim" }}
{{- end }}

{{- range $name, $_ := .Values.env }}
{{- if regexMatch "^ETCD_(INITIAL_CLUSTER|BOOTSTRAP_|FORCE_NEW_CLUSTER|CONFIG_FILE|DATA_DIR|NAME$)" (upper $name) }}
{{- fail (printf "env.%s could form a second cluster, so the chart does not allow it" $name) }}
{{- end }}
{{- end }}

{{- /* Members with and without TLS refuse each other, so such an upgrade would stall. */ -}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (include "paxos.name" .) }}
{{- if ne (.data.ETCD_LISTEN_PEER_URLS | default "") (printf "%s://0.0.0.0:2380" (include "paxos.scheme" $)) }}
{{- fail "an upgrade cannot turn TLS on or off. Keep tls.secretName as it was, for example with --reuse-values" }}
{{- end }}
{{- end }}

{{- /* The volumes of an earlier installation may still hold its data. */ -}}
{{- if include "paxos.bootstraps" . }}
{{- $pattern := printf "^data-%s-[0-9]+$" (include "paxos.name" .) }}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
{{- if regexMatch $pattern .metadata.name }}
{{- fail (printf "the volume claim %s is left from an earlier installation. To start that cluster again, install without bootstrap=true. For a new cluster, choose another release name, or release the old claims as the manual shows under Restore" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
