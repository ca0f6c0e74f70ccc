rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires when the sidecar that takes snapshots is unhealthy and the others are healthy
  interval: 1m
  input_series:
  - series: 'druid_backup_healthy{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '1x2 0x30 1x5'
  - series: 'druid_backup_healthy{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-1"}'
    values: '1x40'
  alert_rule_test:
  - eval_time: 17m
    alertname: EtcdBackupFailing
    exp_alerts: []
  - eval_time: 19m
    alertname: EtcdBackupFailing
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 32m
    alertname: EtcdBackupFailing
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 35m
    alertname: EtcdBackupFailing
    exp_alerts: []
- name: silent during a short delay
  interval: 1m
  input_series:
  - series: 'druid_backup_healthy{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '1x2 0x10 1x30'
  alert_rule_test:
  - eval_time: 12m
    alertname: EtcdBackupFailing
    exp_alerts: []
  - eval_time: 20m
    alertname: EtcdBackupFailing
    exp_alerts: []
- name: silent without a store
  interval: 1m
  input_series:
  - series: 'etcdbr_snapshot_latest_timestamp{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0",kind="Full"}'
    values: '0x60'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x60'
  alert_rule_test:
  - eval_time: 60m
    alertname: EtcdBackupFailing
    exp_alerts: []
- name: silent once the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_backup_healthy{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '0x10 stale'
  alert_rule_test:
  - eval_time: 10m
    alertname: EtcdBackupFailing
    exp_alerts: []
  - eval_time: 60m
    alertname: EtcdBackupFailing
    exp_alerts: []
