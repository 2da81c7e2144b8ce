apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "coatcheck.labels" (list . "server") | nindent 4 }}
data:
  coatcheck.toml: {{ .Values.server.config | quote }}
