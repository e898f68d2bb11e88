# Enforces the `restricted` Pod Security Standard. Enforcement applies only to pods, so also warn about templates.
apiVersion: v1
kind: Namespace
metadata:
  name: zkraft
  labels:
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/warn: restricted
