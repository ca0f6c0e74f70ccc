rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires after an hour of failures
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="LastSnapshotCompactionSucceeded",status="False",namespace="druid-system",pod="druid-1"}'
    values: '1x80'
  alert_rule_test:
  - eval_time: 59m
    alertname: EtcdSnapshotCompactionFailing
    exp_alerts: []
  - eval_time: 61m
    alertname: EtcdSnapshotCompactionFailing
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
- name: silent when a compaction succeeds within the hour
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="LastSnapshotCompactionSucceeded",status="False",namespace="druid-system",pod="druid-1"}'
    values: '1x40 stale _x10 1x40'
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="LastSnapshotCompactionSucceeded",status="True",namespace="druid-system",pod="druid-1"}'
    values: '_x41 1x10 stale'
  alert_rule_test:
  - eval_time: 90m
    alertname: EtcdSnapshotCompactionFailing
    exp_alerts: []
- name: silent while the Etcd is hibernated, when no condition is exported
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x100'
  alert_rule_test:
  - eval_time: 100m
    alertname: EtcdSnapshotCompactionFailing
    exp_alerts: []
