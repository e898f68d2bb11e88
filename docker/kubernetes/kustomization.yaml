# kubectl apply --kustomize docker/kubernetes
#
# Requires the images, a PostgreSQL server and five Secrets. See ../README.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: zkraft
resources:
  - namespace.yaml
  - settings.yaml
  - setup.yaml
  - coordinators.yaml
  - gateway.yaml
  - workers.yaml
  - network.yaml
images:
  - name: zkraft-coordinator
    newTag: 0.1.0
  - name: zkraft-gateway
    newTag: 0.1.0
  - name: zkraft-worker
    newTag: 0.1.0
