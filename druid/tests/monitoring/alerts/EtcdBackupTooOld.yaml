rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires when snapshots are overdue and BackupReady changes from Unknown to False
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="BackupReady",status="True",namespace="druid-system",pod="druid-1"}'
    values: '1x2 stale'
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="BackupReady",status="Unknown",namespace="druid-system",pod="druid-1"}'
    values: '_x3 1x20 stale'
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="BackupReady",status="False",namespace="druid-system",pod="druid-1"}'
    values: '_x24 1x40'
  alert_rule_test:
  - eval_time: 32m
    alertname: EtcdBackupTooOld
    exp_alerts: []
  - eval_time: 34m
    alertname: EtcdBackupTooOld
    exp_alerts:
    - exp_labels: { severity: critical, etcd_namespace: ns, etcd: a }
  - eval_time: 60m
    alertname: EtcdBackupTooOld
    exp_alerts:
    - exp_labels: { severity: critical, etcd_namespace: ns, etcd: a }
- name: fires when no snapshot was ever taken
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="BackupReady",status="Unknown",namespace="druid-system",pod="druid-1"}'
    values: '1x60'
  alert_rule_test:
  - eval_time: 31m
    alertname: EtcdBackupTooOld
    exp_alerts:
    - exp_labels: { severity: critical, etcd_namespace: ns, etcd: a }
- name: silent while snapshots are on schedule
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="BackupReady",status="True",namespace="druid-system",pod="druid-1"}'
    values: '1x60'
  alert_rule_test:
  - eval_time: 60m
    alertname: EtcdBackupTooOld
    exp_alerts: []
- name: silent when a scheduled snapshot is briefly late
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="BackupReady",status="True",namespace="druid-system",pod="druid-1"}'
    values: '1x5 stale _x20 1x60'
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="BackupReady",status="Unknown",namespace="druid-system",pod="druid-1"}'
    values: '_x6 1x20 stale'
  alert_rule_test:
  - eval_time: 26m
    alertname: EtcdBackupTooOld
    exp_alerts: []
  - eval_time: 60m
    alertname: EtcdBackupTooOld
    exp_alerts: []
- name: silent without a store
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="Ready",status="True",namespace="druid-system",pod="druid-1"}'
    values: '1x60'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x60'
  alert_rule_test:
  - eval_time: 60m
    alertname: EtcdBackupTooOld
    exp_alerts: []
- name: silent while the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="BackupReady",status="False",namespace="druid-system",pod="druid-1"}'
    values: '1x5 stale'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x5 0x60'
  alert_rule_test:
  - eval_time: 50m
    alertname: EtcdBackupTooOld
    exp_alerts: []
