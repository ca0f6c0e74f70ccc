# Replace registry.example/druid with your repository. Build the images with `cargo xtask image` or the Containerfile.
images:
- { name: etcd-wrapper, ref: "registry.example/druid:etcd-3.4.34", etcdVersion: 3.4.34 }
- { name: etcd-wrapper-next, ref: "registry.example/druid:etcd-3.5.27", etcdVersion: 3.5.27 }
- { name: etcd-backup-restore, ref: "registry.example/druid:etcd-3.5.37", etcdVersion: 3.5.37 }
- { name: etcd-backup-restore-next, ref: "registry.example/druid:etcd-3.5.37", etcdVersion: 3.5.37 }
- { name: alpine, ref: "registry.example/druid:etcd-3.5.37", etcdVersion: 3.5.37 }
- { name: etcd-wrapper-3.5.34, ref: "registry.example/druid:etcd-3.5.34", etcdVersion: 3.5.34 }
- { name: etcd-wrapper-3.5.37, ref: "registry.example/druid:etcd-3.5.37", etcdVersion: 3.5.37 }
- { name: etcd-wrapper-3.6.15, ref: "registry.example/druid:etcd-3.6.15", etcdVersion: 3.6.15 }
- { name: etcd-wrapper-3.6.18, ref: "registry.example/druid:etcd-3.6.18", etcdVersion: 3.6.18 }
- { name: etcd-wrapper-3.7.2, ref: "registry.example/druid:etcd-3.7.2", etcdVersion: 3.7.2 }
- { name: etcd-wrapper-3.7.5, ref: "registry.example/druid:etcd-3.7.5", etcdVersion: 3.7.5 }
