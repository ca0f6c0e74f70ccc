rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires three days before
  interval: 1m
  input_series:
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="s",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '250560x200'
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="other",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '34560000x200'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x200'
  alert_rule_test:
  - eval_time: 9m
    alertname: EtcdCertificateExpires
    exp_alerts: []
  - eval_time: 11m
    alertname: EtcdCertificateExpires
    exp_alerts:
    - exp_labels: { severity: critical, etcd_namespace: ns, etcd: a, secret: s, key: tls.crt }
- name: fires when the certificate has expired
  interval: 1m
  input_series:
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="s",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '0x200'
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="other",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '34560000x200'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x200'
  alert_rule_test:
  - eval_time: 15m
    alertname: EtcdCertificateExpires
    exp_alerts:
    - exp_labels: { severity: critical, etcd_namespace: ns, etcd: a, secret: s, key: tls.crt }
- name: silent while expiry is further away
  interval: 1m
  input_series:
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="s",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '302400x200'
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="other",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '34560000x200'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x200'
  alert_rule_test:
  - eval_time: 200m
    alertname: EtcdCertificateExpires
    exp_alerts: []
- name: silent while the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="s",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '0x200'
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="other",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '34560000x200'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x200'
  alert_rule_test:
  - eval_time: 200m
    alertname: EtcdCertificateExpires
    exp_alerts: []
