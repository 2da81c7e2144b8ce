{{/* What the offline pod shares with the servers. */}}

{{- define "coatcheck.serverPodSettings" -}}
{{ include "coatcheck.podSettings" . }}
{{- with .Values.server.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.server.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.server.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "coatcheck.serverContainer" -}}
image: {{ .Values.image | quote }}
env:
  {{- include "coatcheck.env" . | nindent 2 }}
  - name: COATCHECK_CONFIG
    value: /etc/coatcheck/config/coatcheck.toml
  - name: COATCHECK_CLUSTER_ROLE
    value: server
  - name: COATCHECK_CLUSTER_REPLICAS
    value: {{ .Values.replicas | quote }}
  # Kubernetes copies this label from the node when it schedules the pod.
  - name: COATCHECK_CLUSTER_ZONE
    valueFrom:
      fieldRef:
        fieldPath: metadata.labels['topology.kubernetes.io/zone']
  - name: POD_IP
    valueFrom:
      fieldRef:
        fieldPath: status.podIP
  # The brackets are required for IPv6 and allowed for IPv4.
  - name: COATCHECK_CLUSTER_ADVERTISE
    value: "[$(POD_IP)]:7946"
  - name: COATCHECK_CLUSTER_BIND
    value: 0.0.0.0:7946
  - name: COATCHECK_CLUSTER_PEER_BIND
    value: 0.0.0.0:7947
  - name: COATCHECK_CLUSTER_JOIN
    value: {{ include "coatcheck.serversHost" . }}:7946
resources: {{- toYaml .Values.server.resources | nindent 2 }}
securityContext: {{- include "coatcheck.securityContext" .Values.runAsUser | nindent 2 }}
volumeMounts:
  {{- include "coatcheck.volumeMounts" . | nindent 2 }}
  - name: coatcheck-config
    mountPath: /etc/coatcheck/config
    readOnly: true
{{- end }}

{{- define "coatcheck.serverVolumes" -}}
{{ include "coatcheck.volumes" . }}
- name: coatcheck-config
  configMap:
    name: {{ .Release.Name }}
{{- end }}

{{- define "coatcheck.claimSpec" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.server.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ .Values.server.storage.size | quote }}
{{- end }}
