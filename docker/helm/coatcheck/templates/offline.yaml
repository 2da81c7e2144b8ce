{{- if .Values.offline.args }}
{{- $usesClaim := not (kindIs "invalid" .Values.offline.server) }}
{{- $claim := printf "coatcheck-data-%s-%d" .Release.Name (int .Values.offline.server) }}
{{- if and $usesClaim .Values.offline.createClaim }}
# The StatefulSet finds the claim by its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  labels: {{- include "coatcheck.labels" (list . "server") | nindent 4 }}
spec: {{- include "coatcheck.claimSpec" . | nindent 2 }}
---
{{- end }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-offline
  labels: {{- include "coatcheck.labels" (list . "offline") | nindent 4 }}
  {{- with .Values.server.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "coatcheck.serverPodSettings" . | nindent 2 }}
  restartPolicy: Never
  {{- if .Values.spread.zones }}
  # A new volume is bound where this pod runs, so a server must be able to run there too.
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [{key: topology.kubernetes.io/zone, operator: Exists}]
  {{- end }}
  containers:
    - name: coatcheck
      args: {{ toStrings .Values.offline.args | toJson }}
      stdin: true
      stdinOnce: true
      {{- include "coatcheck.serverContainer" . | nindent 6 }}
  volumes:
    {{- include "coatcheck.serverVolumes" . | nindent 4 }}
    - name: coatcheck-data
      {{- if $usesClaim }}
      persistentVolumeClaim:
        claimName: {{ $claim }}
      {{- else }}
      emptyDir: {}
      {{- end }}
{{- end }}
