groups:
- name: druid-upgrades
  rules:
  - alert: EtcdUpgradeHalted
    annotations:
      description: "The operator stopped in the middle of a roll and touches no further member until a person says so: three snapshots failed, a member did not come up with the new release and was put back, or data differed. All other members go on serving."
      runbook: "See why: `kubectl druid upgrade status {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`. Remove the cause; `kubectl druid preflight {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}` says what still stands against it. Then go on: `kubectl druid upgrade acknowledge {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`. To go back instead, switch the gate or spec.upgrade.enabled off."
      summary: The upgrade of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} is halted
    expr: >-
      max by (etcd_namespace, etcd) (druid_upgrade_halted) == 1 and max by
      (etcd_namespace, etcd) (druid_etcd_members) > 0
    for: 1m
    labels:
      severity: warning
  - alert: EtcdUpgradeStuck
    annotations:
      description: >-
        For an hour the upgrade has been refused or has waited for something that
        should be. Nothing is broken by that, and it goes on by itself once the reason is gone.
      runbook: "See for what: `kubectl druid upgrade status {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`, and `kubectl druid preflight {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}` for what stands against it."
      summary: >-
        The upgrade of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} does not go
        on
    expr: >-
      max by (etcd_namespace, etcd) (druid_upgrade_phase{phase=~"Refused|Waiting"})
      == 1 and max by (etcd_namespace, etcd) (druid_etcd_members) > 0
    for: 1h
    labels:
      severity: warning
- name: druid-members
  rules:
  - alert: EtcdQuorumLost
    annotations:
      description: "The majority of members is not ready: nothing can be written, and reads that have to be current fail."
      runbook: "See which members are missing: `kubectl druid list -n {{ $labels.etcd_namespace }}` and `kubectl get etcd {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} -o yaml` (status.members). Look at their pods, nodes and volumes. Delete no volume: what a member holds may be needed to come back. If the data of a majority is gone for good: `kubectl druid recover {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} --confirm`."
      summary: Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} has lost its quorum
    expr: >-
      max by (etcd_namespace, etcd)
      (druid_etcd_condition{type="Ready",status="False"}) == 1
    for: 1m
    labels:
      severity: critical
  - alert: EtcdQuorumAtRisk
    annotations:
      description: >-
        Members are missing for ten minutes, and no more are ready than it takes to
        serve, or fewer. With the next failure writes stop. A restart of one member by a
        roll takes less.
      runbook: "See which members are missing: `kubectl druid list -n {{ $labels.etcd_namespace }}` and `kubectl get etcd {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} -o yaml` (status.members). Drain no node with one of the others on it. Look at the pods of those that are missing, their nodes and volumes."
      summary: Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} cannot lose another member
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_members_ready) <= max by
      (etcd_namespace, etcd) (druid_etcd_members_quorum) and max by (etcd_namespace, etcd)
      (druid_etcd_members_ready) < max by (etcd_namespace, etcd) (druid_etcd_members)
    for: 10m
    labels:
      severity: warning
  - alert: EtcdMemberWithoutLeader
    annotations:
      description: "The member itself says so: it is cut off from the others, or the quorum is lost."
      runbook: "If all members of the Etcd say so, the quorum is lost: see `kubectl druid list -n {{ $labels.etcd_namespace }}`. If it is this one alone, look at the network between its node and the others, and at its log: `kubectl logs {{ $labels.pod }} -c etcd -n {{ $labels.etcd_namespace }}`."
      summary: >-
        Member {{ $labels.pod }} of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd
        }} has no leader
    expr: min by (etcd_namespace, etcd, pod) (etcd_server_has_leader) == 0
    for: 2m
    labels:
      severity: warning
- name: druid-backups
  rules:
  - alert: EtcdBackupFailing
    annotations:
      description: >-
        The sidecar that takes snapshots says that something failed twice in a row,
        that the store is more than three periods of deltas behind, or that its history is
        another one. What was written since is in no backup.
      runbook: "Read why: the log of the leading member's sidecar, `kubectl logs -n {{ $labels.etcd_namespace }} -c backup-restore -l app.kubernetes.io/part-of={{ $labels.etcd }} --prefix`. Most often the store refuses: credentials, quota, network. Then see whether one succeeds: `kubectl druid snapshot {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} --full --wait`."
      summary: Backups of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} fail
    expr: min by (etcd_namespace, etcd) (druid_backup_healthy) == 0
    for: 15m
    labels:
      severity: warning
  - alert: EtcdBackupTooOld
    annotations:
      description: >-
        By its Leases, no snapshot was taken for longer than the schedule of this Etcd
        allows. If its data are lost now, so is everything that was written since.
      runbook: "See since when: `kubectl druid list -n {{ $labels.etcd_namespace }}`. Take one now: `kubectl druid snapshot {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} --full --wait`; if that fails, it says why. If it is never begun, look at the log of the sidecars: `kubectl logs -n {{ $labels.etcd_namespace }} -c backup-restore -l app.kubernetes.io/part-of={{ $labels.etcd }} --prefix`."
      summary: >-
        The newest backup of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} is
        too old
    expr: >-
      max by (etcd_namespace, etcd)
      (druid_etcd_condition{type="BackupReady",status!="True"}) == 1
    for: 30m
    labels:
      severity: critical
  - alert: EtcdSnapshotCompactionFailing
    annotations:
      description: >-
        For an hour no compaction of its snapshots has succeeded, nor a full snapshot
        in its place. Nothing is lost, but a restore has more and more deltas to read.
      runbook: "See why: `kubectl get etcd {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} -o yaml` (the condition LastSnapshotCompactionSucceeded). Try it now, and be told: `kubectl druid snapshot {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} --compacted --wait`. Most often the Job has too little memory, time (spec.backup.snapshotCompaction) or room for its pod."
      summary: >-
        Snapshots of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} are not
        compacted
    expr: >-
      max by (etcd_namespace, etcd)
      (druid_etcd_condition{type="LastSnapshotCompactionSucceeded",status="False"}) == 1
    for: 1h
    labels:
      severity: warning
- name: druid-tasks
  rules:
  - alert: EtcdTaskFailed
    annotations:
      description: >-
        What somebody, or the operator itself, asked for with an EtcdOpsTask was tried
        as often as is sensible, and could not be done. This ends when the task is
        deleted, which happens by itself after spec.ttlSecondsAfterFinished.
      runbook: "See why: `kubectl get etcdopstasks -n {{ $labels.etcd_namespace }}`, and status.lastErrors of the one that is Failed. Each says what to do about it. Then make a new task."
      summary: "A task of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} has failed: {{ $labels.type }}"
    expr: >-
      max by (etcd_namespace, etcd, type, state)
      (etcddruid_operator_tasks{state="Failed"}) > 0 and on (etcd_namespace, etcd) max by (etcd_namespace, etcd)
      (druid_etcd_members) > 0
    for: 1m
    labels:
      severity: warning
  - alert: EtcdTaskStuck
    annotations:
      description: >-
        For two hours a task has waited for its turn, or has been at work. As long as
        it has the turn, no other task of the Etcd begins, and no upgrade takes its
        snapshot.
      runbook: "See what it does: `kubectl get etcdopstasks -n {{ $labels.etcd_namespace }} -o yaml` (status.lastOperation), and the log of the operator: `kubectl logs -n druid-system deployment/druid`. One that is needed by nobody is given up when it is deleted."
      summary: "A task of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} does not end: {{ $labels.type }} is {{ $labels.state }}"
    expr: >-
      time() - min by (etcd_namespace, etcd, type, state)
      (etcddruid_operator_task_waiting_since_timestamp_seconds) > 2 * 3600 and on (etcd_namespace, etcd) max by
      (etcd_namespace, etcd) (druid_etcd_members) > 0
    for: 10m
    labels:
      severity: warning
- name: druid-databases
  rules:
  - alert: EtcdDatabaseFragmented
    annotations:
      description: >-
        The file is mostly holes, and takes more than a quarter of the quota. The quota
        counts holes, too, and a snapshot of the file is as large.
      runbook: "Defragment, one member after the other: `kubectl druid defrag {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} --wait`. The sidecars do it at the slots of spec.etcd.defragmentationSchedule. If it is set and the file stays as it is, the log of the leading member's sidecar says why: `kubectl logs -n {{ $labels.etcd_namespace }} -c backup-restore -l app.kubernetes.io/part-of={{ $labels.etcd }} --prefix`. If it is not, set it."
      summary: >-
        More than half of the database of {{ $labels.pod }} of Etcd {{
        $labels.etcd_namespace }}/{{ $labels.etcd }} is free
    expr: >-
      max by (etcd_namespace, etcd, pod) ((etcd_mvcc_db_total_size_in_bytes -
      etcd_mvcc_db_total_size_in_use_in_bytes) / etcd_mvcc_db_total_size_in_bytes > 0.5 and
      etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.25)
    for: 1h
    labels:
      severity: warning
  - alert: EtcdDatabaseNearQuota
    annotations:
      description: >-
        At the quota etcd raises the alarm NOSPACE and takes no more writes until
        somebody disarms it. No upgrade begins then either.
      runbook: "If much of the file is free (see the dashboard), defragment: `kubectl druid defrag {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} --wait`. If it is full of history, compact that, too: `kubectl druid compact {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} --defrag --wait`. If not, find out what writes so much, or raise spec.etcd.quota: members are restarted one at a time for that. `kubectl druid preflight {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}` says whether it stands against an upgrade."
      summary: >-
        The database of {{ $labels.pod }} of Etcd {{ $labels.etcd_namespace }}/{{
        $labels.etcd }} is near its quota
    expr: >-
      max by (etcd_namespace, etcd, pod) (etcd_mvcc_db_total_size_in_bytes /
      etcd_server_quota_backend_bytes) > 0.85
    for: 15m
    labels:
      severity: critical
- name: druid-certificates
  rules:
  - alert: EtcdCertificateExpiresSoon
    annotations:
      description: >-
        Key {{ $labels.key }} of the Secret. Once it has expired, members, sidecars,
        clients or the operator do not trust each other any more, and the Etcd serves
        nobody. Of several authorities in one place the last to expire counts, of a chain the
        first.
      runbook: "See when: `kubectl get secret {{ $labels.secret }} -n {{ $labels.etcd_namespace }} -o yaml`. Have whoever issued it renew it in the same Secret; pods read it again by themselves, and the operator sees it within an hour. If it was renewed, and this goes on: `kubectl annotate etcd {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} druid.gardener.cloud/operation=reconcile`."
      summary: "A certificate of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} expires: Secret {{ $labels.secret }}"
    expr: >-
      min by (etcd_namespace, etcd, secret, key)
      (druid_certificate_expiry_timestamp_seconds) - time() < 14 * 86400 and on (etcd_namespace, etcd) max by
      (etcd_namespace, etcd) (druid_etcd_members) > 0
    for: 1h
    labels:
      severity: warning
  - alert: EtcdCertificateExpires
    annotations:
      description: >-
        Key {{ $labels.key }} of the Secret. Once it has expired, members, sidecars,
        clients or the operator do not trust each other any more, and the Etcd serves
        nobody. Of several authorities in one place the last to expire counts, of a chain the
        first.
      runbook: "See when: `kubectl get secret {{ $labels.secret }} -n {{ $labels.etcd_namespace }} -o yaml`. Have whoever issued it renew it in the same Secret; pods read it again by themselves, and the operator sees it within an hour. If it was renewed, and this goes on: `kubectl annotate etcd {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} druid.gardener.cloud/operation=reconcile`."
      summary: "A certificate of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} expires: Secret {{ $labels.secret }}"
    expr: >-
      min by (etcd_namespace, etcd, secret, key)
      (druid_certificate_expiry_timestamp_seconds) - time() < 3 * 86400 and on (etcd_namespace, etcd) max by
      (etcd_namespace, etcd) (druid_etcd_members) > 0
    for: 10m
    labels:
      severity: critical
- name: druid-operator
  rules:
  - alert: DruidOperatorAbsent
    annotations:
      description: >-
        No operator runs, or none leads. Etcds go on serving and backing up, but nobody
        heals or upgrades them, and most of these alerts are silent.
      runbook: "`kubectl get pods -n druid-system`, then `kubectl logs -n druid-system deployment/druid`. Who holds the Lease: `kubectl get lease -n druid-system`."
      summary: No operator looks after Etcds
    expr: absent(etcddruid_build_info) or sum(leader_election_master_status) == 0
    for: 10m
    labels:
      severity: warning
- name: druid-webhook
  rules:
  - alert: DruidWebhookFailing
    annotations:
      description: >-
        Requests to change or delete such objects are refused without a verdict, those
        of Kubernetes' own controllers, too.
      runbook: "See why: `kubectl logs -n druid-system deployment/druid | grep 'no answer'`. If somebody is blocked who should not be, and it cannot be mended soon, take the webhook away: `kubectl delete validatingwebhookconfiguration druid-webhook`. Etcds are served on, without that protection."
      summary: The webhook that protects what belongs to Etcds has no answers
    expr: sum(rate(etcddruid_webhook_requests_total{decision="failed"}[5m])) > 0
    for: 10m
    labels:
      severity: warning
  - alert: DruidWebhookCertificateExpires
    annotations:
      description: >-
        Once it has expired, nobody can change or delete such objects. One of the
        operator's own is renewed a month before; the files in server.webhooks.serverCertDir
        are their issuer's to renew.
      runbook: "`kubectl logs -n druid-system deployment/druid | grep certificate` says what stands against it. An own certificate is made anew when its Secret is deleted."
      summary: The certificate of the webhook that protects what belongs to Etcds expires
    expr: min(etcddruid_webhook_certificate_expiry_timestamp_seconds) - time() < 3 * 86400
    for: 10m
    labels:
      severity: critical
