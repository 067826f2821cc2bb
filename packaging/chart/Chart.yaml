apiVersion: v2
name: quorate
description: A drop-in for etcd that replaces lost members and backs itself up
type: application
version: 0.1.0-rc.2
appVersion: 0.1.0-rc.2
kubeVersion: ">=1.27.0-0"
keywords: [etcd, key-value, raft]
