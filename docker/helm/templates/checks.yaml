{{- /* Rules that relate several values. values.schema.json checks single values, and the job `prepare` the settings. */}}
{{- with .Values }}
{{- if eq (empty .database.secret) (not .database.trial.enabled) }}
{{- fail "database.secret: name a Secret that holds the URL of your database, or set database.trial.enabled instead, as profiles/trial.yaml does" }}
{{- end }}
{{- if and .ingress.enabled (not .ingress.host) }}
{{- fail "ingress.host is required with ingress.enabled; set it to the gateway's host name" }}
{{- end }}
{{- if and .ingress.enabled (not .ingress.tlsSecret) (not .ingress.allowPlaintext) }}
{{- fail "ingress.tlsSecret is required with ingress.enabled, because requests carry API keys and private inputs; name a Secret with the host's certificate, or set ingress.allowPlaintext to true if something else terminates TLS" }}
{{- end }}
{{- if and .coordinator.external.enabled (not .coordinator.external.sourceRanges) }}
{{- fail "coordinator.external.sourceRanges is required with coordinator.external.enabled; list the workers' address ranges, or 0.0.0.0/0" }}
{{- end }}
{{- if and (not .s3.bucket) (or .s3.endpoint .s3.secret) }}
{{- fail "s3.bucket is required with s3.endpoint or s3.secret; name an existing bucket" }}
{{- end }}
{{- if and .restore.from .recover.from }}
{{- fail "restore.from and recover.from exclude each other; remove one" }}
{{- end }}
{{- end }}
{{- range $name, $pool := include "zkraft.pools" . | fromJson }}
{{- $settings := include "zkraft.settings" (list $ .settings) | fromJson }}
{{- if .autoscaling.enabled }}
{{- if not $.Values.monitoring.prometheusUrl }}
{{- fail (printf "monitoring.prometheusUrl is required with pools.%s.autoscaling; set it to a Prometheus server that scrapes the coordinators" $name) }}
{{- end }}
{{- if gt .autoscaling.minReplicas .autoscaling.maxReplicas }}
{{- fail (printf "pools.%s.autoscaling.minReplicas exceeds maxReplicas; change one" $name) }}
{{- end }}
{{- end }}
{{- $neededMiB := add 512 (mul 64 .threads) }}
{{- if lt (int .memoryMiB) $neededMiB }}
{{- fail (printf "pools.%s.memoryMiB must be at least %d for its threads; raise it, or lower threads" $name $neededMiB) }}
{{- end }}
{{- if dig "limits" "memory" "" .resources }}
{{- fail (printf "pools.%s.resources.limits.memory would contradict the pool's size; set memoryMiB instead" $name) }}
{{- end }}
{{- range .extraEnv }}
{{- if hasPrefix "ZKRAFT_" .name }}
{{- fail (printf "pools.%s.extraEnv has the setting %s; move it to the pool's settings" $name .name) }}
{{- end }}
{{- end }}
{{- if and (eq .backend "command") (not (and .image (get $settings "zkp.command"))) }}
{{- fail (printf "pools.%s.backend is command; set its image to one that has the program, and settings.zkp.command" $name) }}
{{- end }}
{{- end }}
