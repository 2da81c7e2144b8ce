{{- /* With one replica the budget would be zero, which blocks every drain. */}}
{{- if gt (int .Values.replicas) 1 }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "coatcheck.labels" (list . "server") | nindent 4 }}
spec:
  # A minority of the replicas, not of the servers: any two servers may share a group.
  maxUnavailable: {{ div (sub (int .Values.replicas) 1) 2 }}
  selector:
    matchLabels: {{- include "coatcheck.labels" (list . "server") | nindent 6 }}
{{- end }}
