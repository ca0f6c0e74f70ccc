rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires for a day although the backup is healed
  interval: 1m
  input_series:
  - series: 'druid_backup_verification_failure_timestamp_seconds{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '_x10 600x1500'
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1",type="BackupVerified",status="True"}'
    values: '1x1500'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x1500'
  alert_rule_test:
  - eval_time: 5m
    alertname: EtcdRestoreTestFailed
    exp_alerts: []
  - eval_time: 12m
    alertname: EtcdRestoreTestFailed
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 24h
    alertname: EtcdRestoreTestFailed
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 24h20m
    alertname: EtcdRestoreTestFailed
    exp_alerts: []
- name: silent while the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_backup_verification_failure_timestamp_seconds{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x60'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x60'
  alert_rule_test:
  - eval_time: 30m
    alertname: EtcdRestoreTestFailed
    exp_alerts: []
