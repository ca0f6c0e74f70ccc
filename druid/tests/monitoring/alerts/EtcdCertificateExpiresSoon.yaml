rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires two weeks before
  interval: 1m
  input_series:
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="s",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '1200960x200'
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="other",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '34560000x200'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x200'
  alert_rule_test:
  - eval_time: 59m
    alertname: EtcdCertificateExpiresSoon
    exp_alerts: []
  - eval_time: 61m
    alertname: EtcdCertificateExpiresSoon
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a, secret: s, key: tls.crt }
- name: fires until the certificate is renewed
  interval: 1m
  input_series:
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="s",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '864000x90 7776000x100'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x200'
  alert_rule_test:
  - eval_time: 80m
    alertname: EtcdCertificateExpiresSoon
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a, secret: s, key: tls.crt }
  - eval_time: 95m
    alertname: EtcdCertificateExpiresSoon
    exp_alerts: []
- name: silent while expiry is further away
  interval: 1m
  input_series:
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="s",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '1296000x200'
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="other",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '34560000x200'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '3x200'
  alert_rule_test:
  - eval_time: 200m
    alertname: EtcdCertificateExpiresSoon
    exp_alerts: []
- name: silent while the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="s",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '86400x200'
  - series: 'druid_certificate_expiry_timestamp_seconds{etcd_namespace="ns",etcd="a",secret="other",key="tls.crt",namespace="druid-system",pod="druid-1"}'
    values: '34560000x200'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x200'
  alert_rule_test:
  - eval_time: 200m
    alertname: EtcdCertificateExpiresSoon
    exp_alerts: []
