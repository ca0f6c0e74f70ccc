apiVersion: v2
name: druid
description: Runs, backs up and upgrades etcd clusters.
type: application
version: 0.2.0
appVersion: 0.2.0
# The CRDs use validation rules. `-0` admits the version suffixes of managed Kubernetes services.
kubeVersion: ">=1.29.0-0"
