apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "coatcheck.labels" (list . "server") | nindent 4 }}
spec:
  clusterIP: None
  # Servers must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "coatcheck.labels" (list . "server") | nindent 4 }}
  ports:
    - name: peer
      port: 7947
    - name: admin
      port: 8132
