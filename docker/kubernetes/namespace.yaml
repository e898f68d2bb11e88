# Enforces the `restricted` Pod Security Standard.
apiVersion: v1
kind: Namespace
metadata:
  name: zkraft
  labels:
    pod-security.kubernetes.io/enforce: restricted
