apiVersion: v2
name: zkraft
description: A zero-knowledge proving network with a gateway, three coordinators and pools of workers
type: application
version: 1.0.0-rc.6
appVersion: 1.0.0-rc.6
# The coordinators' StatefulSet has a start ordinal.
kubeVersion: '>=1.31.0-0'
