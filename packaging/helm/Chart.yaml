apiVersion: v2
name: paxos
description: A replicated key-value store that serves etcd's API, on model-checked Multi-Paxos
type: application
version: 0.6.1
# The image's tag: the version of etcd's API, and then that of this store.
appVersion: 3.7.1-paxos.0.6.1
kubeVersion: ">=1.25.0-0"
keywords: [etcd, key-value, paxos]
