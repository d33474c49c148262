{{- /* Refuses values that would do harm, or would have no effect. It renders nothing. */ -}}
{{- if and .Values.tls.clientCertificates (not .Values.tls.secretName) }}
{{- fail "tls.clientCertificates needs tls.secretName" }}
{{- end }}
{{- if and .Values.tls.secretName (eq (toString .Values.tls.peers) "false") }}
{{- fail "tls.peers=false contradicts tls.secretName, which also encrypts the connections between members" }}
{{- end }}
{{- if and .Values.auth.secretName (not (include "paxos.rootSecret" .)) }}
{{- fail "auth.enabled=false contradicts auth.secretName" }}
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
{{- $peers := printf "%s://0.0.0.0:2380" (include "paxos.peerScheme" $) }}
{{- $clients := printf "%s://0.0.0.0:2379" (include "paxos.clientScheme" $) }}
{{- if or (ne (dig "data" "ETCD_LISTEN_PEER_URLS" "" .) $peers) (ne (dig "data" "ETCD_LISTEN_CLIENT_URLS" "" .) $clients) }}
{{- fail "an upgrade cannot turn TLS on or off. Keep tls.secretName and tls.peers as they were, for example with --reuse-values" }}
{{- end }}
{{- end }}

{{- /* The volumes of an earlier installation may still hold its data. */ -}}
{{- if include "paxos.bootstraps" . }}
{{- with include "paxos.existingClaim" . }}
{{- fail (printf "the volume claim %s is left from an earlier installation. To start that cluster again, install without bootstrap=true. For a new cluster, choose another release name, or release the old claims as the manual shows under Restore" .) }}
{{- end }}
{{- end }}
