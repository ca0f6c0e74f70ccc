rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires when a task has been in progress for more than two hours
  interval: 1m
  input_series:
  - series: 'etcddruid_operator_task_waiting_since_timestamp_seconds{type="onDemandMaintenance",state="InProgress",etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '0x200'
  - series: 'druid_etcd_members{etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '3x200'
  alert_rule_test:
  - eval_time: 125m
    alertname: EtcdTaskStuck
    exp_alerts: []
  - eval_time: 132m
    alertname: EtcdTaskStuck
    exp_alerts:
    - exp_labels:
        severity: warning
        etcd: main
        etcd_namespace: shop
        type: onDemandMaintenance
        state: InProgress
- name: silent while tasks keep finishing
  interval: 1m
  input_series:
  - series: 'etcddruid_operator_task_waiting_since_timestamp_seconds{type="onDemandMaintenance",state="InProgress",etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '0x100 6000x100'
  - series: 'druid_etcd_members{etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '3x200'
  alert_rule_test:
  - eval_time: 180m
    alertname: EtcdTaskStuck
    exp_alerts: []
- name: silent while the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'etcddruid_operator_task_waiting_since_timestamp_seconds{type="onDemandSnapshot",state="Pending",etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '0x200'
  - series: 'druid_etcd_members{etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '0x200'
  alert_rule_test:
  - eval_time: 180m
    alertname: EtcdTaskStuck
    exp_alerts: []
