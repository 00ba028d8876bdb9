# It has no permissions in Kubernetes. Its annotations can give it a role for the object store.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "plimsoll.metadata" (list . "server") | nindent 2 }}
  annotations: {{ toJson .Values.serviceAccountAnnotations }}
