{{/* The labels of a component. The argument is its name. */}}
{{- define "zkraft.labels" -}}
app.kubernetes.io/name: zkraft
app.kubernetes.io/component: {{ . }}
{{- end }}

{{/* Not empty unless a restore or a recovery has stopped the network. */}}
{{- define "zkraft.isRunning" -}}
{{ if not (or .Values.restore.from .Values.recover.from) }}true{{ end }}
{{- end }}

{{- define "zkraft.databaseSecret" -}}
{{ if .Values.database.trial.enabled }}trial-database{{ else }}{{ .Values.database.secret }}{{ end }}
{{- end }}

{{/* The pools with their defaults, as JSON. */}}
{{- define "zkraft.pools" -}}
{{- $pools := dict }}
{{- range $name, $given := .Values.pools }}
{{- $pool := mergeOverwrite (deepCopy $.Values.poolDefaults) (deepCopy $given) }}
{{- /* A pod must not start with a token for other tasks, so the entry's name depends on the limits. */}}
{{- $limits := print (toJson $pool.owners) (ternary " only" "" (default false $pool.poolOnly)) }}
{{- $_ := set $pool "tokenKey" (printf "token-%s" ($limits | sha256sum | trunc 12)) }}
{{- /* On any other architecture, a worker that requests native kernels would fail at every start. */}}
{{- $kernel := get (include "zkraft.settings" (list $ $pool.settings) | fromJson) "zkp.kernel" | toString }}
{{- if has $kernel (list "native" "avx512" "avx2") }}
{{- $_ := set $pool "nodeSelector" (merge (dict) $pool.nodeSelector (dict "kubernetes.io/arch" "amd64")) }}
{{- if ne (get $pool.nodeSelector "kubernetes.io/arch") "amd64" }}
{{- fail (printf "pools.%s.nodeSelector excludes amd64, which the kernel %s requires; set the pool's settings.zkp.kernel to auto" $name $kernel) }}
{{- end }}
{{- end }}
{{- $_ := set $pools $name $pool }}
{{- end }}
{{- toJson $pools }}
{{- end }}

{{/* Adds the nested settings in `node` to the dictionary `flat`, under their dotted names. */}}
{{- define "zkraft.flatten" -}}
{{- range $name, $value := .node }}
{{- $key := print (default "" $.prefix) $name }}
{{- if kindIs "map" $value }}
{{- include "zkraft.flatten" (dict "flat" $.flat "node" $value "prefix" (print $key ".")) }}
{{- else if not (kindIs "invalid" $value) }}
{{- $_ := set $.flat $key $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The shared settings and a component's own, by dotted name, as JSON. Takes a list of the root and the latter. */}}
{{- define "zkraft.settings" -}}
{{- $flat := dict }}
{{- range list (first .).Values.settings (last .) }}{{ include "zkraft.flatten" (dict "flat" $flat "node" .) }}{{ end }}
{{- toJson $flat }}
{{- end }}

{{/*
Environment variables for the settings `fixed`, which the chart determines, and for those of the values. `own` holds the
component's settings, and `path` is their location in the values. A change of either restarts the pods.
*/}}
{{- define "zkraft.env" -}}
{{- $given := include "zkraft.settings" (list .root (default dict .own)) | fromJson }}
{{- $fixed := default dict .fixed }}
{{- range $key, $_ := $given }}
{{- if or (hasKey $fixed $key) (regexMatch "_file$|^s3\\.|^data\\.|^raft\\.|^logging\\.output$|^worker\\.(id|coordinator_address)$|^metrics\\.(enabled|path)$|^database\\.(host|port|database|user|ssl_mode)$" $key) }}
{{- fail (printf "%s: the chart determines the setting %s; remove it, and see values.yaml for a value that controls it" (default "settings" $.path) $key) }}
{{- end }}
{{- end }}
{{- range $key, $value := merge (dict) $given $fixed }}
- name: ZKRAFT_{{ $key | replace "." "_" | upper }}
  {{- if kindIs "slice" $value }}
  {{- if contains "," (join "" $value) }}{{ fail (printf "%s: an item of %s contains a comma, which the chart cannot pass on; remove it" $.path $key) }}{{ end }}
  value: {{ join "," $value | quote }}
  {{- else }}
  value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The variables, mounts and volumes with which a pod reaches the database. With `s3`, also S3, and with `data`, S3 and the master key. */}}
{{- define "zkraft.databaseEnv" -}}
- { name: ZKRAFT_DATABASE_URL_FILE, value: /etc/zkraft/database/url }
{{- if .data }}
- { name: ZKRAFT_ENCRYPTION_KEY_FILE, value: /etc/zkraft/master-key/key }
{{- end }}
{{- if or .data .s3 }}
{{- with $s3 := .root.Values.s3 }}{{ if .bucket }}
- { name: ZKRAFT_S3_BUCKET, value: {{ quote .bucket }} }
- { name: ZKRAFT_S3_ENDPOINT, value: {{ quote .endpoint }} }
- { name: AWS_REGION, value: {{ quote .region }} }
{{- if .secret }}{{ range list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" }}
- name: {{ . }}
  valueFrom:
    secretKeyRef: { name: {{ quote $s3.secret }}, key: {{ . }} }
{{- end }}{{ end }}
{{- end }}{{ end }}
{{- end }}
{{- end }}

{{- define "zkraft.databaseMounts" -}}
- { name: database, mountPath: /etc/zkraft/database, readOnly: true }
{{- if .data }}
- { name: master-key, mountPath: /etc/zkraft/master-key, readOnly: true }
{{- end }}
{{- end }}

{{- define "zkraft.databaseVolumes" -}}
- name: database
  secret: { secretName: {{ include "zkraft.databaseSecret" .root | quote }}, defaultMode: 0440 }
{{- if .data }}
- name: master-key
  secret: { secretName: master-key, defaultMode: 0440 }
{{- end }}
{{- end }}

{{/*
The fields that every pod has. `placement` holds its node selector and tolerations, by default those of the gateway.
`account` names a service account that uses the Kubernetes API; `data` or `s3` selects the one that can reach S3.
*/}}
{{- define "zkraft.pod" -}}
{{- $placement := default .root.Values.gateway .placement -}}
automountServiceAccountToken: {{ not (empty .account) }}
{{- if or .account .data .s3 }}
serviceAccountName: {{ default "zkraft" .account }}
{{- end }}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- range list "runAsUser" "runAsGroup" "fsGroup" }}
  {{ . }}: {{ default 10001 $.user }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
  {{- with $placement.supplementalGroups }}
  supplementalGroups: {{ toJson . }}
  {{- end }}
{{- range $field, $value := pick $placement "nodeSelector" "tolerations" "runtimeClassName" }}{{ if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}{{ end }}
{{- with .root.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The fields that every container has. `target` names an image of the Dockerfile, and `image` any other. */}}
{{- define "zkraft.container" -}}
{{- $image := .root.Values.image -}}
{{- $prefix := empty $image.registry | ternary "" (print (trimSuffix "/" $image.registry) "/") -}}
image: {{ default (printf "%szkraft-%s:%s" $prefix .target (default .root.Chart.AppVersion $image.tag)) .image | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- with .program }}
command: [node, dist/src/kubernetes/main.js, {{ . }}]
args: [{{ toJson $.values | quote }}]
resources:
  requests: { cpu: 50m, memory: 128Mi }
  limits: { memory: 1Gi }
{{- end }}
{{- end }}

{{/* Probes that restart a container use /livez, because a restart cannot fix an unavailable database or leader. */}}
{{- define "zkraft.probes" -}}
startupProbe:
  httpGet: { path: /livez, port: http }
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 150
livenessProbe:
  httpGet: { path: /livez, port: http }
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: { path: /ready, port: http }
  periodSeconds: 5
  timeoutSeconds: 5
  failureThreshold: 2
{{- end }}

{{/* The annotations of a hook. Helm prints its log. Takes a list of the events and a weight. */}}
{{- define "zkraft.hook" -}}
helm.sh/hook: {{ first . }}
helm.sh/hook-weight: {{ last . | quote }}
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
{{- end }}

{{/* The specification of a volume claim. Takes a list of the root and a size in GiB. */}}
{{- define "zkraft.claim" -}}
accessModes: [ReadWriteOnce]
{{- with (first .).Values.storageClass }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: { storage: {{ last . | int }}Gi }
{{- end }}

{{/* A service account `name` that has the `rules`. With `hook`, it exists only during those events. */}}
{{- define "zkraft.account" -}}
{{- range $kind := list "ServiceAccount" "Role" "RoleBinding" }}
---
apiVersion: {{ eq $kind "ServiceAccount" | ternary "v1" "rbac.authorization.k8s.io/v1" }}
kind: {{ $kind }}
metadata:
  name: {{ $.name }}
  {{- with $.hook }}
  annotations: {{- include "zkraft.hook" (list . -1) | nindent 4 }}
  {{- end }}
{{- if eq $kind "Role" }}
rules:
  {{- range $.rules }}
  - {{ merge (dict "apiGroups" (list "") "resources" (list "secrets")) . | toJson }}
  {{- end }}
{{- else if eq $kind "RoleBinding" }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $.name }} }
subjects:
  - { kind: ServiceAccount, name: {{ $.name }}, namespace: {{ quote $.root.Release.Namespace }} }
{{- end }}
{{- end }}
{{- end }}
