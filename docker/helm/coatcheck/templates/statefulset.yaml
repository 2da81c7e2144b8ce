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
      {{- include "coatcheck.podSettings" . | nindent 6 }}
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
      {{- with .Values.server.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.server.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.server.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: coatcheck
          image: {{ .Values.image | quote }}
          args: [serve, --config, /etc/coatcheck/config/coatcheck.toml]
          env:
            {{- include "coatcheck.env" . | nindent 12 }}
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
          resources: {{- toYaml .Values.server.resources | nindent 12 }}
          securityContext: {{- include "coatcheck.securityContext" 10001 | nindent 12 }}
          volumeMounts:
            {{- include "coatcheck.volumeMounts" . | nindent 12 }}
            - name: coatcheck-config
              mountPath: /etc/coatcheck/config
              readOnly: true
      volumes:
        {{- include "coatcheck.volumes" . | nindent 8 }}
        - name: coatcheck-config
          configMap:
            name: {{ .Release.Name }}
  volumeClaimTemplates:
    - metadata:
        name: coatcheck-data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.server.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.server.storage.size | quote }}
