{{/* The labels that select the pods of a component. Takes a list of the root and the component. */}}
{{- define "coatcheck.labels" -}}
app.kubernetes.io/name: coatcheck
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* The DNS name that resolves to all servers. The final dot skips the pod's search domains. */}}
{{- define "coatcheck.serversHost" -}}
{{ .Release.Name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}.
{{- end }}

{{/* The pod settings that servers and agents share. */}}
{{- define "coatcheck.podSettings" -}}
automountServiceAccountToken: false
# Service links would add COATCHECK_* variables that are not settings.
enableServiceLinks: false
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  runAsNonRoot: true
  {{- with .Values.fsGroup }}
  # Grants access to the volumes, the secret and the socket.
  fsGroup: {{ int64 . }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
{{- end }}

{{/* The security context of a container. Takes its UID, which is also its GID, or nil. */}}
{{- define "coatcheck.securityContext" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- with . }}
runAsUser: {{ int64 . }}
runAsGroup: {{ int64 . }}
{{- end }}
{{- end }}

{{/* The environment that servers and agents share. */}}
{{- define "coatcheck.env" -}}
# A subdirectory, because the volume's root is writable by its group.
- name: COATCHECK_DATA
  value: /var/lib/coatcheck/data
# For import and export, because the root file system is read-only.
- name: XDG_STATE_HOME
  value: /var/lib/coatcheck/state
- name: COATCHECK_ADMIN
  value: ":8132"
- name: COATCHECK_ADMIN_TOKEN_FILE
  value: /etc/coatcheck/secret/admin-token
# Pod IPs are reused, so a node may dial a server of another release that has the same secret.
- name: COATCHECK_CLUSTER_CLUSTER_ID
  value: {{ printf "%s.%s" .Release.Name .Release.Namespace | quote }}
- name: COATCHECK_CLUSTER_SECRET_FILE
  value: /etc/coatcheck/secret/cluster-secret
- name: COATCHECK_CLUSTER_NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
{{- end }}

{{- define "coatcheck.volumeMounts" -}}
- name: coatcheck-socket
  mountPath: /run/coatcheck
- name: coatcheck-data
  mountPath: /var/lib/coatcheck
- name: coatcheck-secret
  mountPath: /etc/coatcheck/secret
  readOnly: true
{{- end }}

{{- define "coatcheck.volumes" -}}
- name: coatcheck-socket
  # Only this kind has the sticky bit, without which doctor places no probe there.
  emptyDir: {medium: Memory}
- name: coatcheck-secret
  secret:
    secretName: {{ .Values.secretName | quote }}
    # 0440. The daemon refuses the default, 0644.
    defaultMode: 288
{{- end }}

{{/* Rejects combinations of values that the schema cannot express. */}}
{{- define "coatcheck.validate" -}}
{{- $servers := int .Values.servers }}
{{- $replicas := int .Values.replicas }}
{{- if lt $servers $replicas }}
{{- fail (printf "servers (%d) must be at least replicas (%d)" $servers $replicas) }}
{{- end }}
{{- if gt (add (len .Release.Name) (len .Release.Namespace)) 63 }}
{{- fail "the names of the release and its namespace form the cluster ID, and must not exceed 63 characters together" }}
{{- end }}
{{- $hasLabel := or .Values.spread.podsHaveZoneLabel (semverCompare ">=1.35.0-0" .Capabilities.KubeVersion.Version) }}
{{- if and .Values.spread.zones (gt $servers $replicas) (gt $replicas 1) (not $hasLabel) }}
{{- fail "with more servers than replicas, each server must know its zone, which needs Kubernetes 1.35 or spread.podsHaveZoneLabel" }}
{{- end }}
{{- end }}
