rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires until the condition changes
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="MemberDataIntact",status="False"}'
    values: '1x10 stale'
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="MemberDataIntact",status="True"}'
    values: '_x11 1x20'
  alert_rule_test:
  - eval_time: 0m
    alertname: EtcdMemberDatabaseCorrupt
    exp_alerts: []
  - eval_time: 6m
    alertname: EtcdMemberDatabaseCorrupt
    exp_alerts:
    - exp_labels: { severity: critical, etcd_namespace: ns, etcd: a }
  - eval_time: 20m
    alertname: EtcdMemberDatabaseCorrupt
    exp_alerts: []
- name: silent once the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="MemberDataIntact",status="False"}'
    values: '1x3 stale'
  alert_rule_test:
  - eval_time: 10m
    alertname: EtcdMemberDatabaseCorrupt
    exp_alerts: []
- name: silent for other conditions
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="Ready",status="False"}'
    values: '1x10'
  alert_rule_test:
  - eval_time: 10m
    alertname: EtcdMemberDatabaseCorrupt
    exp_alerts: []
