{{- /* `helm upgrade --reuse-values` from an earlier chart has no `workers`. */}}
{{- if (.Values.workers).enabled }}
{{- $port := .Values.workers.port }}
# The service that creates workers runs in the Hub's pod.
apiVersion: v1
kind: Service
metadata:
  name: reitos-workers
  labels: {{- include "reitos.labels" "hub" | nindent 4 }}
spec:
  selector: {component: hub}
  ports:
    - {name: workers, port: {{ $port }}}
{{- if .Values.workers.networkPolicy }}
{{- $pods := "{matchExpressions: [{key: component, operator: In, values: [hub, singleuser-server]}]}" }}
---
# Workers have the label of users' pods. Tokens and each user's own certificates separate the users.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: reitos-workers
  labels: {{- include "reitos.labels" "hub" | nindent 4 }}
spec:
  podSelector: {{ $pods }}
  policyTypes: [Ingress, Egress]
  ingress:
    - from: [{podSelector: {{ $pods }}}]
      ports: [{port: {{ $port }}}]
  egress:
    - to: [{podSelector: {{ $pods }}}]
      ports: [{port: {{ $port }}}]
{{- end }}
{{- end }}
