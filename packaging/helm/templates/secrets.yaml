{{- /*
Generates the Secrets that are missing. They are hooks, and not parts of the release, so no upgrade,
rollback or uninstallation changes or deletes them. A rendered manifest only names them: `helm
template` cannot see whether they exist, and would make new credentials each time.
*/ -}}
{{- if include "paxos.seesCluster" . }}
{{- $name := include "paxos.name" . }}
{{- $namespace := .Release.Namespace }}

{{- $root := include "paxos.rootSecret" . }}
{{- $key := .Values.auth.secretKey }}
{{- if and $root (not .Values.auth.secretName) }}
{{- $existing := lookup "v1" "Secret" $namespace $root }}
{{- if $existing }}
{{- if not (dig "data" $key "" $existing) }}
{{- fail (printf "the Secret %s has no password under the key %q. Correct it, or set auth.secretKey or auth.secretName" $root $key) }}
{{- end }}
{{- else if or .Release.IsUpgrade (include "paxos.existingClaim" .) }}
{{- /* A new password would lock out the clients of an open cluster, and be wrong for a closed one. */}}
{{- fail (printf `the Secret %[1]s with the password of root is missing, and the chart generates it only for a new cluster. Choose one:
- Require a password, which every client then needs. If root has one already, use that:
    kubectl -n %[2]s create secret generic %[1]s --from-literal %[3]s=PASSWORD
- Name another Secret in auth.secretName.
- Set auth.enabled=false to leave the cluster as it is` $root $namespace $key) }}
{{- else }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $root }}
  labels:
    {{- include "paxos.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/resource-policy: keep
data:
  {{ $key | quote }}: {{ randAlphaNum 32 | b64enc | quote }}
{{- end }}
{{- end }}

{{- $peer := include "paxos.peerSecret" . }}
{{- if and $peer (not (lookup "v1" "Secret" $namespace $peer)) }}
{{- /*
The CA's key is discarded, so this is its only certificate. Nothing renews it, and its expiry would
stop the cluster, so it lasts 100 years. The wildcard covers every number of replicas. Members refuse
a peer whose certificate has only wildcards.
*/}}
{{- $days := 36500 }}
{{- $domain := printf "%s-peers.%s.svc" $name $namespace }}
{{- $ca := genCA (printf "%s-peer-ca" $name) $days }}
{{- $certificate := genSignedCert (printf "%s-peer" $name) nil (list (printf "*.%s" $domain) $domain) $days $ca }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $peer }}
  labels:
    {{- include "paxos.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/resource-policy: keep
data:
  ca.crt: {{ $ca.Cert | b64enc }}
  tls.crt: {{ $certificate.Cert | b64enc }}
  tls.key: {{ $certificate.Key | b64enc }}
{{- end }}
{{- end }}
