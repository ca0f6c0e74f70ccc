rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires from the halt until the upgrade resumes
  interval: 1m
  input_series:
  - series: 'druid_upgrade_halted{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x2 1x10 0x10'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x24'
  alert_rule_test:
  - eval_time: 3m
    alertname: EtcdUpgradeHalted
    exp_alerts: []
  - eval_time: 5m
    alertname: EtcdUpgradeHalted
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 13m
    alertname: EtcdUpgradeHalted
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 16m
    alertname: EtcdUpgradeHalted
    exp_alerts: []
- name: keeps firing when another operator takes over
  interval: 1m
  input_series:
  - series: 'druid_upgrade_halted{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '1x5 _x10'
  - series: 'druid_upgrade_halted{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-2"}'
    values: '_x6 1x10'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x5 _x10'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-2"}'
    values: '_x6 3x10'
  alert_rule_test:
  - eval_time: 5m
    alertname: EtcdUpgradeHalted
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 7m
    alertname: EtcdUpgradeHalted
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 12m
    alertname: EtcdUpgradeHalted
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
- name: silent while the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_upgrade_halted{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '1x20'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x20'
  alert_rule_test:
  - eval_time: 20m
    alertname: EtcdUpgradeHalted
    exp_alerts: []
- name: silent once the Etcd is deleted
  interval: 1m
  input_series:
  - series: 'druid_upgrade_halted{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '1x3 stale'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x3 stale'
  alert_rule_test:
  - eval_time: 3m
    alertname: EtcdUpgradeHalted
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 6m
    alertname: EtcdUpgradeHalted
    exp_alerts: []
