{{- /* A selector of the components in a list. */}}
{{- define "zkraft.components" -}}
{ matchLabels: { app.kubernetes.io/name: zkraft }, matchExpressions: [{ key: app.kubernetes.io/component, operator: In, values: {{ toJson . }} }] }
{{- end }}

{{- if .Values.networkPolicy.enabled }}
{{- $coordinators := include "zkraft.components" (list "coordinator") }}
{{- $workers := include "zkraft.components" (list "worker") }}
# Denies every connection to the release's pods that no policy allows, and lets Prometheus read the metrics.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: default
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: zkraft }
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: {{ quote .Values.monitoring.namespace }} }
      ports: [{ port: 8080 }, { port: 8090 }, { port: 9464 }]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: coordinators
spec:
  podSelector: {{ $coordinators }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {{ $coordinators }}
      ports: [{ port: 7000 }]
    - from:
        - podSelector: {{ $workers }}
        {{- if .Values.coordinator.external.enabled }}{{ range .Values.coordinator.external.sourceRanges }}
        - ipBlock: { cidr: {{ quote . }} }
        {{- end }}{{ end }}
      ports: [{ port: 9090 }]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: gateway
spec:
  podSelector: {{ include "zkraft.components" (list "gateway") }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {{ include "zkraft.components" (list "test" "follower") }}
      ports: [{ port: 8080 }]
    - ports: [{ port: 8080 }]
      {{- with .Values.networkPolicy.clients }}
      from: {{ toJson . }}
      {{- end }}
---
# Workers see private inputs and run uploaded witness calculators, so they may reach only what they need.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: workers
spec:
  podSelector: {{ $workers }}
  policyTypes: [Egress]
  egress:
    - to:
        - podSelector: {{ $coordinators }}
      ports: [{ port: 9090 }]
    - to: {{ toJson .Values.networkPolicy.dns }}
      ports: [{ port: 53, protocol: UDP }, { port: 53, protocol: TCP }]
    {{- with .Values.s3 }}
    {{- if and .bucket .peers }}
    # A policy sees the port of a pod, which can differ from that of its Service.
    - to: {{ toJson .peers }}
    {{- else if .bucket }}
    {{- $url := urlParse .endpoint }}
    - ports: [{ port: {{ regexFind ":[0-9]+$" $url.host | trimPrefix ":" | default (eq $url.scheme "http" | ternary 80 443) }} }]
    {{- end }}
    {{- end }}
{{- if .Values.database.trial.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: postgres
spec:
  podSelector: {{ include "zkraft.components" (list "postgres") }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {{ include "zkraft.components" (list "coordinator" "gateway" "invitations" "prepare" "setup" "backup" "restore") }}
      ports: [{ port: 5432 }]
{{- end }}
{{- end }}
