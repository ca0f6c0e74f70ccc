rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires when one of five is missing for 30 minutes
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a"}'
    values: '5x60'
  - series: 'druid_etcd_members_ready{etcd_namespace="ns",etcd="a"}'
    values: '4x40 5x20'
  - series: 'druid_etcd_members_quorum{etcd_namespace="ns",etcd="a"}'
    values: '3x60'
  alert_rule_test:
  - eval_time: 29m
    alertname: EtcdMemberNotReady
    exp_alerts: []
  - eval_time: 31m
    alertname: EtcdMemberNotReady
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 45m
    alertname: EtcdMemberNotReady
    exp_alerts: []
- name: keeps firing while a second member fails
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a"}'
    values: '5x60'
  - series: 'druid_etcd_members_ready{etcd_namespace="ns",etcd="a"}'
    values: '4x20 3x2 4x30'
  - series: 'druid_etcd_members_quorum{etcd_namespace="ns",etcd="a"}'
    values: '3x60'
  alert_rule_test:
  - eval_time: 31m
    alertname: EtcdMemberNotReady
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
- name: silent during a rolling update
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a"}'
    values: '5x60'
  - series: 'druid_etcd_members_ready{etcd_namespace="ns",etcd="a"}'
    values: '5x2 4x10 5x50'
  - series: 'druid_etcd_members_quorum{etcd_namespace="ns",etcd="a"}'
    values: '3x60'
  alert_rule_test:
  - eval_time: 12m
    alertname: EtcdMemberNotReady
    exp_alerts: []
  - eval_time: 40m
    alertname: EtcdMemberNotReady
    exp_alerts: []
- name: silent for three members, which EtcdQuorumAtRisk covers
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a"}'
    values: '3x60'
  - series: 'druid_etcd_members_ready{etcd_namespace="ns",etcd="a"}'
    values: '2x60'
  - series: 'druid_etcd_members_quorum{etcd_namespace="ns",etcd="a"}'
    values: '2x60'
  alert_rule_test:
  - eval_time: 60m
    alertname: EtcdMemberNotReady
    exp_alerts: []
- name: silent while the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a"}'
    values: '0x60'
  - series: 'druid_etcd_members_ready{etcd_namespace="ns",etcd="a"}'
    values: '0x60'
  - series: 'druid_etcd_members_quorum{etcd_namespace="ns",etcd="a"}'
    values: '0x60'
  alert_rule_test:
  - eval_time: 60m
    alertname: EtcdMemberNotReady
    exp_alerts: []
