rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires until the condition changes
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="Stalled",status="True"}'
    values: '1x20 stale'
  alert_rule_test:
  - eval_time: 14m
    alertname: EtcdStalled
    exp_alerts: []
  - eval_time: 16m
    alertname: EtcdStalled
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 25m
    alertname: EtcdStalled
    exp_alerts: []
- name: silent once the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="Stalled",status="True"}'
    values: '1x3 stale'
  alert_rule_test:
  - eval_time: 16m
    alertname: EtcdStalled
    exp_alerts: []
- name: silent for other conditions
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="Ready",status="True"}'
    values: '1x60'
  alert_rule_test:
  - eval_time: 16m
    alertname: EtcdStalled
    exp_alerts: []
- name: fires after a finished upgrade
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="Stalled",status="True"}'
    values: '1x30'
  - series: 'druid_upgrade_halted{etcd_namespace="ns",etcd="a"}'
    values: '0x30'
  alert_rule_test:
  - eval_time: 16m
    alertname: EtcdStalled
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
- name: silent for a halted upgrade, which EtcdUpgradeHalted covers
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="Stalled",status="True"}'
    values: '1x30'
  - series: 'druid_upgrade_halted{etcd_namespace="ns",etcd="a"}'
    values: '1x30'
  alert_rule_test:
  - eval_time: 30m
    alertname: EtcdStalled
    exp_alerts: []
