{{- include "coatcheck.validate" . }}
{{- $labels := include "coatcheck.labels" (list . "server") }}
# One StatefulSet for all zones. Separate ones would roll out concurrently and break the quorum.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- $labels | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.servers }}
  # No server is ready without a quorum, so starting them in order would deadlock. Updates still
  # replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations:
        checksum/config: {{ sha256sum .Values.server.config | quote }}
        {{- with .Values.server.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "coatcheck.serverPodSettings" . | nindent 6 }}
      # Covers the preStop hook, the leadership transfer and the final flush.
      terminationGracePeriodSeconds: {{ add .Values.server.safeToStopWaitSeconds 60 }}
      {{- if .Values.spread.nodes }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- $labels | nindent 18 }}
      {{- end }}
      {{- if .Values.spread.zones }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{- $labels | nindent 14 }}
      {{- end }}
      containers:
        - name: coatcheck
          args: [serve]
          {{- include "coatcheck.serverContainer" . | nindent 10 }}
          ports:
            - name: gossip-tcp
              containerPort: 7946
            - name: gossip-udp
              containerPort: 7946
              protocol: UDP
            - name: peer
              containerPort: 7947
            - name: admin
              containerPort: 8132
          # /healthz succeeds during the journal's replay and without a quorum. A restart would help
          # with neither.
          startupProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Succeeds once the server has caught up, which paces updates and drains.
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          {{- if gt (int .Values.replicas) 1 }}
          # Updates ignore the disruption budget, and replace a pod even while another is down.
          lifecycle:
            preStop:
              exec:
                command:
                  - /usr/local/bin/coatcheck
                  - cluster
                  - safe-to-stop
                  - --wait={{ int .Values.server.safeToStopWaitSeconds }}s
          {{- end }}
      volumes: {{- include "coatcheck.serverVolumes" . | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: coatcheck-data
      spec: {{- include "coatcheck.claimSpec" . | nindent 8 }}
