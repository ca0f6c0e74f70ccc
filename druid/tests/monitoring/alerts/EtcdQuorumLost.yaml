rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires a minute after the status reports quorum loss
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="Ready",status="True",namespace="druid-system",pod="druid-1"}'
    values: '1x2 stale _x10 1x10'
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="Ready",status="False",namespace="druid-system",pod="druid-1"}'
    values: '_x3 1x10 stale'
  alert_rule_test:
  - eval_time: 3m
    alertname: EtcdQuorumLost
    exp_alerts: []
  - eval_time: 5m
    alertname: EtcdQuorumLost
    exp_alerts:
    - exp_labels: { severity: critical, etcd_namespace: ns, etcd: a }
  - eval_time: 13m
    alertname: EtcdQuorumLost
    exp_alerts:
    - exp_labels: { severity: critical, etcd_namespace: ns, etcd: a }
  - eval_time: 16m
    alertname: EtcdQuorumLost
    exp_alerts: []
- name: silent during an election, and before members have found each other
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="Ready",status="Unknown",namespace="druid-system",pod="druid-1"}'
    values: '1x30'
  alert_rule_test:
  - eval_time: 30m
    alertname: EtcdQuorumLost
    exp_alerts: []
- name: silent about another condition
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="AllMembersReady",status="False",namespace="druid-system",pod="druid-1"}'
    values: '1x30'
  alert_rule_test:
  - eval_time: 30m
    alertname: EtcdQuorumLost
    exp_alerts: []
- name: silent while the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="Ready",status="False",namespace="druid-system",pod="druid-1"}'
    values: 'stale'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x30'
  - series: 'druid_etcd_members_ready{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x30'
  - series: 'druid_etcd_members_quorum{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x30'
  alert_rule_test:
  - eval_time: 30m
    alertname: EtcdQuorumLost
    exp_alerts: []
