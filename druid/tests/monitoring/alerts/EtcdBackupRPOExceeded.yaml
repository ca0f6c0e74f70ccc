rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires while the oldest unstored write is too old
  interval: 1m
  input_series:
  - series: 'druid_backup_rpo_seconds{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '0+60x20 0x10'
  - series: 'druid_backup_rpo_limit_seconds{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '300x30'
  - series: 'druid_backup_rpo_limit_seconds{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-1"}'
    values: '300x30'
  alert_rule_test:
  - eval_time: 9m
    alertname: EtcdBackupRPOExceeded
    exp_alerts: []
  - eval_time: 12m
    alertname: EtcdBackupRPOExceeded
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 22m
    alertname: EtcdBackupRPOExceeded
    exp_alerts: []
- name: silent between hourly full snapshots without deltas
  interval: 1m
  input_series:
  - series: 'druid_backup_rpo_seconds{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '0+60x59 0+60x59'
  - series: 'druid_backup_rpo_limit_seconds{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '4500x120'
  alert_rule_test:
  - eval_time: 59m
    alertname: EtcdBackupRPOExceeded
    exp_alerts: []
  - eval_time: 110m
    alertname: EtcdBackupRPOExceeded
    exp_alerts: []
- name: silent without a store
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x60'
  alert_rule_test:
  - eval_time: 60m
    alertname: EtcdBackupRPOExceeded
    exp_alerts: []
- name: silent once the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_backup_rpo_seconds{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '900x3 stale'
  - series: 'druid_backup_rpo_limit_seconds{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '300x3 stale'
  alert_rule_test:
  - eval_time: 3m
    alertname: EtcdBackupRPOExceeded
    exp_alerts: []
  - eval_time: 30m
    alertname: EtcdBackupRPOExceeded
    exp_alerts: []
