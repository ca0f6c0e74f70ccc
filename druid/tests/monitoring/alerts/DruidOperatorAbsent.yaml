rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires when no operator runs
  interval: 1m
  input_series:
  - series: 'etcddruid_build_info{version="1",job="druid-metrics",instance="druid-1"}'
    values: '1x5 stale'
  - series: 'leader_election_master_status{name="l",job="druid-metrics",instance="druid-1"}'
    values: '1x5 stale'
  alert_rule_test:
  - eval_time: 14m
    alertname: DruidOperatorAbsent
    exp_alerts: []
  - eval_time: 17m
    alertname: DruidOperatorAbsent
    exp_alerts:
    - exp_labels: { severity: warning }
- name: fires when no replica is the leader
  interval: 1m
  input_series:
  - series: 'etcddruid_build_info{version="1",job="druid-metrics",instance="druid-1"}'
    values: '1x30'
  - series: 'leader_election_master_status{name="l",job="druid-metrics",instance="druid-1"}'
    values: '0x30'
  - series: 'etcddruid_build_info{version="1",job="druid-metrics",instance="druid-2"}'
    values: '1x30'
  - series: 'leader_election_master_status{name="l",job="druid-metrics",instance="druid-2"}'
    values: '0x30'
  alert_rule_test:
  - eval_time: 9m
    alertname: DruidOperatorAbsent
    exp_alerts: []
  - eval_time: 11m
    alertname: DruidOperatorAbsent
    exp_alerts:
    - exp_labels: { severity: warning }
- name: silent while one of two replicas is the leader
  interval: 1m
  input_series:
  - series: 'etcddruid_build_info{version="1",job="druid-metrics",instance="druid-1"}'
    values: '1x30'
  - series: 'leader_election_master_status{name="l",job="druid-metrics",instance="druid-1"}'
    values: '0x30'
  - series: 'etcddruid_build_info{version="1",job="druid-metrics",instance="druid-2"}'
    values: '1x30'
  - series: 'leader_election_master_status{name="l",job="druid-metrics",instance="druid-2"}'
    values: '1x30'
  alert_rule_test:
  - eval_time: 30m
    alertname: DruidOperatorAbsent
    exp_alerts: []
- name: silent during leader failover
  interval: 1m
  input_series:
  - series: 'etcddruid_build_info{version="1",job="druid-metrics",instance="druid-1"}'
    values: '1x30'
  - series: 'leader_election_master_status{name="l",job="druid-metrics",instance="druid-1"}'
    values: '1x10 0x20'
  - series: 'etcddruid_build_info{version="1",job="druid-metrics",instance="druid-2"}'
    values: '1x30'
  - series: 'leader_election_master_status{name="l",job="druid-metrics",instance="druid-2"}'
    values: '0x12 1x20'
  alert_rule_test:
  - eval_time: 12m
    alertname: DruidOperatorAbsent
    exp_alerts: []
  - eval_time: 30m
    alertname: DruidOperatorAbsent
    exp_alerts: []
- name: silent without leader election
  interval: 1m
  input_series:
  - series: 'etcddruid_build_info{version="1",job="druid-metrics",instance="druid-1"}'
    values: '1x30'
  alert_rule_test:
  - eval_time: 30m
    alertname: DruidOperatorAbsent
    exp_alerts: []
- name: silent while all Etcds are hibernated
  interval: 1m
  input_series:
  - series: 'etcddruid_build_info{version="1",job="druid-metrics",instance="druid-1"}'
    values: '1x30'
  - series: 'leader_election_master_status{name="l",job="druid-metrics",instance="druid-1"}'
    values: '1x30'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",job="druid-metrics",instance="druid-1"}'
    values: '0x30'
  alert_rule_test:
  - eval_time: 30m
    alertname: DruidOperatorAbsent
    exp_alerts: []
