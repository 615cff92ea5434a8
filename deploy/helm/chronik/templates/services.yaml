# Nodes must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "chronik.name" . }}-headless
  labels: {{- include "chronik.selector" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "chronik.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092}
    - {name: internal, port: 9192}
    - {name: http, port: 9080}
---
# The bootstrap address of clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "chronik.name" . }}
  labels: {{- include "chronik.labels" . | nindent 4 }}
spec:
  selector: {{- include "chronik.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092}
    - {name: http, port: 9080}
    {{- if include "chronik.isTrue" (.Values.schemaRegistry).enabled }}
    - {name: registry, port: 8081}
    {{- end }}
