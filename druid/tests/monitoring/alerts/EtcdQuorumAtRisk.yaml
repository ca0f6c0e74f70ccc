rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires when one of three is missing for ten minutes
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x40'
  - series: 'druid_etcd_members_ready{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x2 2x30 3x5'
  - series: 'druid_etcd_members_quorum{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '2x40'
  alert_rule_test:
  - eval_time: 12m
    alertname: EtcdQuorumAtRisk
    exp_alerts: []
  - eval_time: 14m
    alertname: EtcdQuorumAtRisk
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 32m
    alertname: EtcdQuorumAtRisk
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 35m
    alertname: EtcdQuorumAtRisk
    exp_alerts: []
- name: fires when two of five are missing
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '5x40'
  - series: 'druid_etcd_members_ready{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x40'
  - series: 'druid_etcd_members_quorum{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x40'
  alert_rule_test:
  - eval_time: 11m
    alertname: EtcdQuorumAtRisk
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
- name: fires when the only member is missing
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '1x40'
  - series: 'druid_etcd_members_ready{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x40'
  - series: 'druid_etcd_members_quorum{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '1x40'
  alert_rule_test:
  - eval_time: 11m
    alertname: EtcdQuorumAtRisk
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
- name: fires when no member was ever ready
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x40'
  - series: 'druid_etcd_members_ready{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x40'
  - series: 'druid_etcd_members_quorum{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '2x40'
  alert_rule_test:
  - eval_time: 11m
    alertname: EtcdQuorumAtRisk
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
- name: silent when one of five is missing
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '5x40'
  - series: 'druid_etcd_members_ready{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '4x40'
  - series: 'druid_etcd_members_quorum{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x40'
  alert_rule_test:
  - eval_time: 40m
    alertname: EtcdQuorumAtRisk
    exp_alerts: []
- name: silent when all are ready, however few they are
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '1x40'
  - series: 'druid_etcd_members_ready{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '1x40'
  - series: 'druid_etcd_members_quorum{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '1x40'
  alert_rule_test:
  - eval_time: 40m
    alertname: EtcdQuorumAtRisk
    exp_alerts: []
- name: silent while a rolling update restarts the members
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x40'
  - series: 'druid_etcd_members_ready{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3 2x6 3 2x6 3 2x6 3x10'
  - series: 'druid_etcd_members_quorum{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '2x40'
  alert_rule_test:
  - eval_time: 8m
    alertname: EtcdQuorumAtRisk
    exp_alerts: []
  - eval_time: 15m
    alertname: EtcdQuorumAtRisk
    exp_alerts: []
  - eval_time: 22m
    alertname: EtcdQuorumAtRisk
    exp_alerts: []
  - eval_time: 30m
    alertname: EtcdQuorumAtRisk
    exp_alerts: []
- name: silent while the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x40'
  - series: 'druid_etcd_members_ready{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x40'
  - series: 'druid_etcd_members_quorum{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x40'
  alert_rule_test:
  - eval_time: 40m
    alertname: EtcdQuorumAtRisk
    exp_alerts: []
