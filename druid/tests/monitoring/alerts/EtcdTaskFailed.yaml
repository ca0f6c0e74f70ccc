rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires until the failure is resolved
  interval: 1m
  input_series:
  - series: 'etcddruid_operator_task_unresolved_failures{type="onDemandSnapshot",state="Failed",etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '_x3 1x10 stale'
  - series: 'druid_etcd_members{etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '3x200'
  alert_rule_test:
  - eval_time: 3m
    alertname: EtcdTaskFailed
    exp_alerts: []
  - eval_time: 6m
    alertname: EtcdTaskFailed
    exp_alerts:
    - exp_labels:
        severity: warning
        etcd: main
        etcd_namespace: shop
        type: onDemandSnapshot
        state: Failed
  - eval_time: 20m
    alertname: EtcdTaskFailed
    exp_alerts: []
- name: silent while tasks are in progress or rejected, and after a later success
  interval: 1m
  input_series:
  - series: 'etcddruid_operator_tasks{type="onDemandSnapshot",state="Failed",etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '1x30'
  - series: 'etcddruid_operator_tasks{type="onDemandSnapshot",state="InProgress",etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '1x30'
  - series: 'etcddruid_operator_tasks{type="onDemandSnapshot",state="Succeeded",etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '1x30'
  - series: 'etcddruid_operator_tasks{type="onDemandSnapshot",state="Rejected",etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '1x30'
  - series: 'druid_etcd_members{etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '3x200'
  alert_rule_test:
  - eval_time: 30m
    alertname: EtcdTaskFailed
    exp_alerts: []
- name: silent while the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'etcddruid_operator_task_unresolved_failures{type="onDemandSnapshot",state="Failed",etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '1x200'
  - series: 'druid_etcd_members{etcd="main",etcd_namespace="shop",pod="druid-1"}'
    values: '0x200'
  alert_rule_test:
  - eval_time: 180m
    alertname: EtcdTaskFailed
    exp_alerts: []
- name: silent for a restore test, which has its own alerts
  interval: 1m
  input_series:
  - series: 'etcddruid_operator_task_unresolved_failures{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1",type="verifyBackup",state="Failed"}'
    values: '1x10'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x10'
  alert_rule_test:
  - eval_time: 5m
    alertname: EtcdTaskFailed
    exp_alerts: []
