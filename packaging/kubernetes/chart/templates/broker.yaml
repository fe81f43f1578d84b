apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: reitos-broker
  labels: {{- include "reitos.labels" "broker" | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "reitos.labels" "broker" | nindent 6 }}
  template:
    metadata:
      labels: {{- include "reitos.labels" "broker" | nindent 8 }}
      annotations:
        checksum/key: {{ .Values.tokens.key | sha256sum }}
        kubectl.kubernetes.io/default-container: broker
        {{- if .Values.metrics.enabled }}
        prometheus.io/scrape: "true"
        prometheus.io/port: {{ .Values.metrics.port | quote }}
        prometheus.io/path: /metrics.txt
        {{- end }}
    spec:
      {{- include "reitos.pod" . | nindent 6 }}
      hostPID: true  # NVML reports the node's PIDs
      {{- /* Values written for an earlier chart remove its default label with null. */}}
      {{- $selector := dict }}
      {{- range $label, $value := .Values.broker.nodeSelector }}
      {{- if not (kindIs "invalid" $value) }}{{ $_ := set $selector $label $value }}{{ end }}
      {{- end }}
      {{- if $selector }}
      nodeSelector: {{ toJson $selector }}
      {{- else if .Values.broker.gpuNodeLabels }}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              {{- range .Values.broker.gpuNodeLabels }}
              - matchExpressions: [{{ toJson . }}]
              {{- end }}
      {{- end }}
      tolerations: {{ toJson .Values.broker.tolerations }}
      {{- with .Values.broker.runtimeClassName }}
      runtimeClassName: {{ . }}
      {{- end }}
      {{- with .Values.broker.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      containers:
        - name: broker
          image: {{ include "reitos.image" . }}
          command: [reitos, broker]
          args:
            - --host-name=$(NODE_NAME)
            - --token-key=/etc/reitos/tokens/key
            - --metrics-file=/metrics/metrics.txt
            {{- if .Values.etcd.enabled }}
            - --site=/etc/reitos/site
            {{- end }}
            {{- range $name, $value := .Values.options }}
            {{- if kindIs "string" $value }}
            - {{ printf "--%s=%s" $name $value | quote }}
            {{- else if not (kindIs "bool" $value) }}
            - {{ printf "--%s=%d" $name (int64 $value) | quote }}
            {{- else if $value }}
            - {{ printf "--%s" $name | quote }}
            {{- end }}
            {{- end }}
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            # NVML for all GPUs, without taking one of the device plugin's replicas
            - {name: NVIDIA_VISIBLE_DEVICES, value: all}
            - {name: NVIDIA_DRIVER_CAPABILITIES, value: utility}
          {{- if .Values.broker.privileged }}
          securityContext: {privileged: true, runAsUser: 0, runAsGroup: 0, readOnlyRootFilesystem: true}
          {{- else }}
          # KILL ends the processes of a pod that does not release its GPU.
          {{- include "reitos.securityContext" (dict "uid" 0 "capabilities" (list "KILL")) | nindent 10 }}
          {{- end }}
          # Both fail without a GPU. Only a new container gets devices that appeared after its start.
          startupProbe:
            exec: {command: [reitos, devices]}
            timeoutSeconds: 8
            periodSeconds: 10
            failureThreshold: 12
          readinessProbe:
            exec: {command: [reitos, devices]}
            timeoutSeconds: 8
          resources: {{ toJson .Values.broker.resources }}
          volumeMounts:
            - {name: socket, mountPath: /run/reitos-broker}
            - {name: data, mountPath: /var/lib/reitos-broker}
            - {name: metrics, mountPath: /metrics}
            - {name: key, mountPath: /etc/reitos/tokens, readOnly: true}
            {{- if .Values.broker.driverFolder }}
            - {name: driver, mountPath: /usr/local/nvidia, readOnly: true}
            {{- end }}
            {{- if .Values.etcd.enabled }}
            - {name: site, mountPath: /etc/reitos/site, readOnly: true}
            {{- end }}
        {{- if .Values.metrics.enabled }}
        - name: metrics
          image: {{ include "reitos.image" . }}
          command: [python3, -m, http.server, --directory=/metrics, {{ .Values.metrics.port | quote }}]
          ports:
            - {name: metrics, containerPort: {{ .Values.metrics.port }}}
          {{- include "reitos.securityContext" (dict "uid" 65534 "capabilities" list) | nindent 10 }}
          resources:
            requests: {cpu: 5m, memory: 32Mi}
            limits: {memory: 64Mi}
          volumeMounts:
            - {name: metrics, mountPath: /metrics, readOnly: true}
        {{- end }}
      volumes:
        - name: socket
          hostPath: {path: {{ .Values.broker.socketFolder | quote }}, type: DirectoryOrCreate}
        - name: data
          hostPath: {path: {{ .Values.broker.dataFolder | quote }}, type: DirectoryOrCreate}
        {{- with .Values.broker.driverFolder }}
        - name: driver
          hostPath: {path: {{ quote . }}, type: Directory}
        {{- end }}
        - name: metrics
          emptyDir: {medium: Memory, sizeLimit: 32Mi}
        - name: key
          secret:
            secretName: reitos-hub
            defaultMode: 0400
            items: [{key: key, path: key}]
        {{- if .Values.etcd.enabled }}
        - name: site
          secret: {secretName: reitos-site, defaultMode: 0400}
        {{- end }}
