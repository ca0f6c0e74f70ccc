rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires for the member without a leader
  interval: 1m
  input_series:
  - series: 'etcd_server_has_leader{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '1x2 0x10 1x5'
  - series: 'etcd_server_has_leader{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-1"}'
    values: '1x20'
  alert_rule_test:
  - eval_time: 4m
    alertname: EtcdMemberWithoutLeader
    exp_alerts: []
  - eval_time: 6m
    alertname: EtcdMemberWithoutLeader
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a, pod: a-0 }
  - eval_time: 15m
    alertname: EtcdMemberWithoutLeader
    exp_alerts: []
- name: silent during an election
  interval: 1m
  input_series:
  - series: 'etcd_server_has_leader{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '1x2 0 1x10 0 1x10'
  alert_rule_test:
  - eval_time: 3m
    alertname: EtcdMemberWithoutLeader
    exp_alerts: []
  - eval_time: 5m
    alertname: EtcdMemberWithoutLeader
    exp_alerts: []
  - eval_time: 14m
    alertname: EtcdMemberWithoutLeader
    exp_alerts: []
  - eval_time: 20m
    alertname: EtcdMemberWithoutLeader
    exp_alerts: []
- name: silent once the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'etcd_server_has_leader{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '0x1 stale'
  alert_rule_test:
  - eval_time: 4m
    alertname: EtcdMemberWithoutLeader
    exp_alerts: []
  - eval_time: 10m
    alertname: EtcdMemberWithoutLeader
    exp_alerts: []
