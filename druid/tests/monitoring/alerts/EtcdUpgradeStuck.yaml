rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires after an hour, even if the blocker changes
  interval: 1m
  input_series:
  - series: 'druid_upgrade_phase{etcd_namespace="ns",etcd="a",phase="Refused",namespace="druid-system",pod="druid-1"}'
    values: '1x40 stale'
  - series: 'druid_upgrade_phase{etcd_namespace="ns",etcd="a",phase="Waiting",namespace="druid-system",pod="druid-1"}'
    values: '_x41 1x60'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x100'
  alert_rule_test:
  - eval_time: 59m
    alertname: EtcdUpgradeStuck
    exp_alerts: []
  - eval_time: 61m
    alertname: EtcdUpgradeStuck
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 100m
    alertname: EtcdUpgradeStuck
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
- name: silent when the upgrade progresses, has finished or is paused
  interval: 1m
  input_series:
  - series: 'druid_upgrade_phase{etcd_namespace="ns",etcd="a",phase="Refused",namespace="druid-system",pod="druid-1"}'
    values: '1x30 stale'
  - series: 'druid_upgrade_phase{etcd_namespace="ns",etcd="a",phase="Rolling",namespace="druid-system",pod="druid-1"}'
    values: '_x31 1x10 stale'
  - series: 'druid_upgrade_phase{etcd_namespace="ns",etcd="a",phase="Paused",namespace="druid-system",pod="druid-1"}'
    values: '_x42 1x100'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x150'
  alert_rule_test:
  - eval_time: 140m
    alertname: EtcdUpgradeStuck
    exp_alerts: []
- name: silent while the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_upgrade_phase{etcd_namespace="ns",etcd="a",phase="Waiting",namespace="druid-system",pod="druid-1"}'
    values: '1x100'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x100'
  alert_rule_test:
  - eval_time: 100m
    alertname: EtcdUpgradeStuck
    exp_alerts: []
