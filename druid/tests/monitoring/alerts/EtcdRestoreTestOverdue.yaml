rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires until a test succeeds
  interval: 1m
  input_series:
  - series: 'druid_backup_verification_overdue_timestamp_seconds{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '600x90 90000x30'
  alert_rule_test:
  - eval_time: 65m
    alertname: EtcdRestoreTestOverdue
    exp_alerts: []
  - eval_time: 75m
    alertname: EtcdRestoreTestOverdue
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 95m
    alertname: EtcdRestoreTestOverdue
    exp_alerts: []
- name: silent once the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_backup_verification_overdue_timestamp_seconds{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '600x20 stale'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x20 0x100'
  alert_rule_test:
  - eval_time: 100m
    alertname: EtcdRestoreTestOverdue
    exp_alerts: []
