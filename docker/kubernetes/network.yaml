# Ingress is denied unless a policy below allows it. Kubelet probes are always allowed. Metrics can be scraped from
# namespaces with the label zkraft.dev/monitoring: "true".
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: default-deny-ingress
  namespace: zkraft
spec:
  podSelector: {}
  policyTypes: [Ingress]
---
# Only coordinators may connect to the Raft port. The other two ports are for operator commands run in a coordinator
# pod.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: coordinator-peers
  namespace: zkraft
spec:
  podSelector:
    matchLabels: &coordinator
      app.kubernetes.io/name: zkraft
      app.kubernetes.io/component: coordinator
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: *coordinator
      ports:
        - { protocol: TCP, port: 7000 }
        - { protocol: TCP, port: 9090 }
        - { protocol: TCP, port: 8090 }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: workers-to-coordinators
  namespace: zkraft
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: zkraft
      app.kubernetes.io/component: coordinator
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: zkraft
              app.kubernetes.io/component: worker
      ports:
        - { protocol: TCP, port: 9090 }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: clients-to-gateway
  namespace: zkraft
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: zkraft
      app.kubernetes.io/component: gateway
  policyTypes: [Ingress]
  ingress:
    - ports:
        - { protocol: TCP, port: 8080 }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: monitoring
  namespace: zkraft
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: zkraft
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels:
              zkraft.dev/monitoring: 'true'
      ports:
        - { protocol: TCP, port: 8090 }
        - { protocol: TCP, port: 8080 }
        - { protocol: TCP, port: 9464 }
---
# Workers handle clients' secret leaves, so their egress is limited to the coordinators and DNS.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: workers-reach-coordinators-only
  namespace: zkraft
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: zkraft
      app.kubernetes.io/component: worker
  policyTypes: [Egress]
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: zkraft
              app.kubernetes.io/component: coordinator
      ports:
        - { protocol: TCP, port: 9090 }
    - to:
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              k8s-app: kube-dns
      ports:
        - { protocol: UDP, port: 53 }
        - { protocol: TCP, port: 53 }
