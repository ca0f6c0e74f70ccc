rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires while the backup is not healed
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1",type="BackupVerified",status="False"}'
    values: '1x40 stale'
  alert_rule_test:
  - eval_time: 29m
    alertname: EtcdBackupNotVerified
    exp_alerts: []
  - eval_time: 31m
    alertname: EtcdBackupNotVerified
    exp_alerts:
    - exp_labels: { severity: critical, etcd_namespace: ns, etcd: a }
  - eval_time: 42m
    alertname: EtcdBackupNotVerified
    exp_alerts: []
- name: silent if a full snapshot heals the backup
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1",type="BackupVerified",status="False"}'
    values: '1x5 stale'
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1",type="BackupVerified",status="True"}'
    values: '_x6 1x60'
  alert_rule_test:
  - eval_time: 35m
    alertname: EtcdBackupNotVerified
    exp_alerts: []
- name: silent without a store
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x60'
  alert_rule_test:
  - eval_time: 60m
    alertname: EtcdBackupNotVerified
    exp_alerts: []
- name: silent once the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1",type="BackupVerified",status="False"}'
    values: '1x10 stale'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x10 0x50'
  alert_rule_test:
  - eval_time: 60m
    alertname: EtcdBackupNotVerified
    exp_alerts: []
