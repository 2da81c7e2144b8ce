{{- if .Values.example.enabled }}
{{- $labels := include "coatcheck.labels" (list . "example") }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-example
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ .Values.example.pods }}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "coatcheck.podSettings" . | nindent 6 }}
      initContainers:
        # A native sidecar starts before php-fpm and stops after it, so the last requests can still
        # write their sessions.
        - name: coatcheck
          restartPolicy: Always
          image: {{ .Values.image | quote }}
          args: [serve]
          env:
            {{- include "coatcheck.env" . | nindent 12 }}
            - name: COATCHECK_CLUSTER_ROLE
              value: agent
            - name: COATCHECK_CLUSTER_SERVERS
              value: {{ include "coatcheck.serversHost" . }}:7947
          ports:
            - name: coatcheck-admin
              containerPort: 8132
          {{- if .Values.example.agentProbes }}
          # Holds back a new pod, and thus a rollout, until it reaches the cluster. As a readiness
          # probe, /readyz would take every pod out of service during an outage of the cluster.
          startupProbe:
            httpGet: {path: /readyz, port: 8132}
            periodSeconds: 1
            failureThreshold: 600
          # Takes the pod out of service while its own agent hangs, whatever the cluster does.
          readinessProbe:
            httpGet: {path: /healthz, port: 8132}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          livenessProbe:
            httpGet: {path: /healthz, port: 8132}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          {{- end }}
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext: {{- include "coatcheck.securityContext" .Values.runAsUser | nindent 12 }}
          volumeMounts: {{- include "coatcheck.volumeMounts" . | nindent 12 }}
      containers:
        - name: php-fpm
          image: {{ required "example.image is required" .Values.example.image | quote }}
          ports:
            - name: fastcgi
              containerPort: 9000
          readinessProbe:
            tcpSocket: {port: fastcgi}
            periodSeconds: 2
          # Keeps accepting requests until the Service has stopped sending them.
          lifecycle:
            preStop:
              exec:
                command: [sleep, "5"]
          # Sessions belong to a UID, so all pods of a site need the same one.
          securityContext: {{- include "coatcheck.securityContext" .Values.example.runAsUser | nindent 12 }}
          # Never mount the secret here: it gives access to all data of the cluster.
          volumeMounts:
            - name: coatcheck-socket
              mountPath: /run/coatcheck
              readOnly: true
            - name: tmp
              mountPath: /tmp
      volumes:
        {{- include "coatcheck.volumes" . | nindent 8 }}
        # Tracks the pod's lock holders across a restart of the agent's container.
        - name: coatcheck-data
          emptyDir: {}
        - name: tmp
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-example
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- $labels | nindent 4 }}
  ports:
    - name: fastcgi
      port: 9000
{{- end }}
