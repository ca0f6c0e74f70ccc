apiVersion: v2
name: druid
description: Runs, backs up and upgrades etcd clusters.
type: application
version: 0.1.0
appVersion: 0.1.0
