{{- /* An upgrade keeps the key, or the tokens of running pods would become invalid. */}}
{{- $old := dig "data" "key" "" (lookup "v1" "Secret" .Release.Namespace "reitos-hub") | b64dec }}
# The Hub mounts all of this. Brokers mount only the key.
apiVersion: v1
kind: Secret
metadata:
  name: reitos-hub
  labels: {{- include "reitos.labels" "hub" | nindent 4 }}
data:
  key: {{ coalesce .Values.tokens.key $old (randAlphaNum 64) | b64enc }}
  {{- (.Files.Glob "files/*.py").AsSecrets | nindent 2 }}
  settings.json: {{ dict "socket_folder" .Values.broker.socketFolder "lifetime_days" .Values.tokens.lifetimeDays "namespace" .Release.Namespace "workers" (.Values.workers | default (dict "enabled" false)) | toJson | b64enc }}
