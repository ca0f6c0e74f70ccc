# Severity `critical` requires immediate action; `warning` requires action within the working day.
#
# No alert fires for a hibernated Etcd: the operator exports no conditions for it, the metrics of etcd and the sidecar
# disappear with the pods, and the remaining rules require druid_etcd_members > 0.
#
# Other programs export some of the same metrics. druid's etcd series have the label etcd_namespace, from the
# PodMonitor, and the operator's series come from a target that also exports etcddruid_build_info.
#
# Each alert has a promtool test in druid/tests/monitoring/alerts and a runbook in docs/runbooks/alerts.md.
groups:
- name: druid-upgrades
  rules:
  - alert: EtcdUpgradeHalted
    expr: >-
      max by (etcd_namespace, etcd) (druid_upgrade_halted) == 1
      and max by (etcd_namespace, etcd) (druid_etcd_members) > 0
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: >-
        The upgrade of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} is halted
      description: >-
        The operator halted the rolling update and restarts no further member until the halt is acknowledged. Three
        snapshot attempts failed, a member failed to start on the target version and was reverted, or the members'
        data differed. The other members continue to serve requests.
      runbook_url: docs/runbooks/alerts.md#etcdupgradehalted
      runbook: >-
        Find the cause with `kubectl druid upgrade status {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}` and fix
        it. `kubectl druid preflight {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}` lists the remaining blockers.
        Then resume: `kubectl druid upgrade acknowledge {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`. To roll
        back instead, set spec.upgrade.version to the previous minor version, or revert spec.etcd.image if it is set.

  - alert: EtcdUpgradeStuck
    expr: >-
      max by (etcd_namespace, etcd) (druid_upgrade_phase{phase=~"Refused|Waiting"}) == 1
      and max by (etcd_namespace, etcd) (druid_etcd_members) > 0
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: >-
        The upgrade of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} is not progressing
      description: >-
        The upgrade has been in phase Refused or Waiting for an hour. This does not harm the cluster, and the upgrade
        resumes automatically when the blocker is resolved.
      runbook_url: docs/runbooks/alerts.md#etcdupgradestuck
      runbook: >-
        Find the reason with `kubectl druid upgrade status {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`.
        `kubectl druid preflight {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}` lists the blockers.

- name: druid-members
  rules:
  - alert: EtcdQuorumLost
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_condition{type="Ready",status="False"}) == 1
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: >-
        Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} has lost quorum, or has no ready pod
      description: >-
        A majority of the members is not ready, or no pod is in the client Service. Writes and linearizable reads fail.
      runbook_url: docs/runbooks/alerts.md#etcdquorumlost
      runbook: >-
        Run `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`, which names the members, the cause
        and the remedy. Do not delete any PVC: a recovery may need its data.

  - alert: EtcdQuorumAtRisk
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_members_ready) <= max by (etcd_namespace, etcd)
      (druid_etcd_members_quorum)
      and max by (etcd_namespace, etcd) (druid_etcd_members_ready) < max by (etcd_namespace, etcd)
      (druid_etcd_members)
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: >-
        Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} cannot tolerate another member failure
      description: >-
        Members have been unready for 10 minutes, which is longer than a restart in a rolling update takes. The number
        of ready members is at or below quorum, so one more failure stops writes.
      runbook_url: docs/runbooks/alerts.md#etcdquorumatrisk
      runbook: >-
        Find the unready members with `kubectl druid list -n {{ $labels.etcd_namespace }}` and `kubectl get etcd
        {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} -o yaml` (status.members). Check their pods, nodes and
        volumes. Do not drain a node that runs a ready member.

  # EtcdQuorumAtRisk covers the smaller clusters, in which the first failure already puts quorum at risk.
  - alert: EtcdMemberNotReady
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_members_ready) < max by (etcd_namespace, etcd) (druid_etcd_members)
      and max by (etcd_namespace, etcd) (druid_etcd_members - druid_etcd_members_quorum) > 1
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: >-
        A member of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} is not ready
      description: >-
        At least one member has been unready for 30 minutes, so the cluster tolerates fewer failures than its size
        allows.
      runbook_url: docs/runbooks/alerts.md#etcdmembernotready
      runbook: >-
        Run `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`, which names the member and the
        cause. Check its pod, node and volume.

  - alert: EtcdMemberWithoutLeader
    expr: >-
      min by (etcd_namespace, etcd, pod) (etcd_server_has_leader{etcd_namespace!=""}) == 0
    for: 2m
    labels:
      severity: warning
    annotations:
      summary: >-
        Member {{ $labels.pod }} of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} has no leader
      description: >-
        The member reports no leader. It is partitioned from the other members, or the cluster has lost quorum.
      runbook_url: docs/runbooks/alerts.md#etcdmemberwithoutleader
      runbook: >-
        If the alert fires for all members, quorum is lost: check `kubectl druid list -n
        {{ $labels.etcd_namespace }}`. Otherwise check the network between this member's node and the other members,
        and the member's log: `kubectl logs {{ $labels.pod }} -c etcd -n {{ $labels.etcd_namespace }}`.

  - alert: EtcdClusterIDMismatch
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_condition{type="ClusterIDMismatch",status="True"}) == 1
    for: 2m
    labels:
      severity: critical
    annotations:
      summary: >-
        The members of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} belong to different clusters
      description: >-
        Members report different cluster IDs. Two clusters may be acknowledging writes behind one Service, and the
        writes to one of them will be lost.
      runbook_url: docs/runbooks/alerts.md#etcdclusteridmismatch
      runbook: >-
        Stop the clients, and run `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`. The
        holders in `kubectl get leases -n {{ $labels.etcd_namespace }}` show the member ID, cluster ID and role of
        each member. Do not delete any PVC before you have decided which cluster to keep.

  # The condition stays after a loss, so the alert is limited to the day of the loss.
  - alert: EtcdDataLost
    expr: >-
      time() - max by (etcd_namespace, etcd) (druid_etcd_data_loss_timestamp_seconds) < 24 * 3600
      and on (etcd_namespace, etcd) max by (etcd_namespace, etcd) (druid_etcd_members) > 0
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: >-
        Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} lost its data within the last 24 hours
      description: >-
        The only member lost its data, and started empty because the Etcd has no backup store. The revision has returned
        to 1.
      runbook_url: docs/runbooks/alerts.md#etcddatalost
      runbook: >-
        Run `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`. Restart the clients that watch. If
        the data matters, configure spec.backup.store.

  - alert: EtcdMemberDatabaseCorrupt
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_condition{type="MemberDataIntact",status="False"}) == 1
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: >-
        The database of a member of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} is corrupt
      description: >-
        A sidecar's scan found the database of its member corrupt. The member may serve now, but can crash or fail to
        restart, and its full snapshots are corrupt too. A running member is not repaired automatically.
      runbook_url: docs/runbooks/alerts.md#etcdmemberdatabasecorrupt
      runbook: >-
        Restart no member. `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}` names the member,
        and the command that replaces it or restores its data. Check the disk and the memory of its node.

  - alert: EtcdMemberDataMismatch
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_condition{type="MemberDataConsistent",status="False"}) == 1
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: >-
        The data of the members of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} differs
      description: >-
        The scheduled hash comparison found the same difference twice. Clients can read wrong data, and backups
        contain it while the diverged member is the leader. No member is replaced automatically.
      runbook_url: docs/runbooks/alerts.md#etcdmemberdatamismatch
      runbook: >-
        `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}` names the member in the minority,
        and the command that replaces it with a replaceMember task. Check the disk of its node. Afterwards, take a
        snapshot: `kubectl druid snapshot {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} --full --wait`.

  - alert: EtcdStalled
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_condition{type="Stalled",status="True"}) == 1
      unless max by (etcd_namespace, etcd) (druid_upgrade_halted) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: >-
        The operator cannot apply the spec of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }}
      description: >-
        An operation has exceeded its progress deadline, for example because the spec is invalid or a pod cannot start.
        The operator keeps retrying.
      runbook_url: docs/runbooks/alerts.md#etcdstalled
      runbook: >-
        Run `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`. The condition Stalled and
        status.lastErrors have the cause.

  - alert: EtcdTLSHandshakeFailing
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_condition{type="TLSHandshakeSucceeded",status="False"}) == 1
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: >-
        The operator cannot connect to Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} with TLS
      description: >-
        A certificate has expired, or the members have not loaded its CA. Operations that need a connection to the
        members cannot run, and clients may be rejected too.
      runbook_url: docs/runbooks/alerts.md#etcdtlshandshakefailing
      runbook: >-
        Run `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`, which checks the certificates.

- name: druid-backups
  rules:
  - alert: EtcdBackupFailing
    expr: >-
      min by (etcd_namespace, etcd) (druid_backup_healthy) == 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: >-
        Backups of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} are failing
      description: >-
        The sidecar that takes snapshots reports two consecutive failures, or a backup store that lags by more than
        three delta snapshot periods. Recent writes are not backed up.
      runbook_url: docs/runbooks/alerts.md#etcdbackupfailing
      runbook: >-
        Check the log of the leader's sidecar: `kubectl logs -n {{ $labels.etcd_namespace }} -c backup-restore -l
        app.kubernetes.io/part-of={{ $labels.etcd }} --prefix`. Common causes are the backup store's credentials,
        quota and network access. Verify the fix with `kubectl druid snapshot {{ $labels.etcd }} -n
        {{ $labels.etcd_namespace }} --full --wait`.

  - alert: EtcdBackupTooOld
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_condition{type="BackupReady",status!="True"}) == 1
    for: 30m
    labels:
      severity: critical
    annotations:
      summary: >-
        The latest backup of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} is too old
      description: >-
        The latest snapshot is older than the backup schedule allows, or the leader's sidecar reports a lasting failure.
        A restore would lose recent writes, or fail.
      runbook_url: docs/runbooks/alerts.md#etcdbackuptooold
      runbook: >-
        Find the cause with `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`. Take a snapshot with
        `kubectl druid snapshot {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} --full --wait`, which reports the
        cause if it fails. If the snapshot never starts, check the sidecar logs: `kubectl logs -n
        {{ $labels.etcd_namespace }} -c backup-restore -l app.kubernetes.io/part-of={{ $labels.etcd }} --prefix`.

  - alert: EtcdBackupRPOExceeded
    expr: >-
      max by (etcd_namespace, etcd) (druid_backup_rpo_seconds)
      > max by (etcd_namespace, etcd) (druid_backup_rpo_limit_seconds)
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: >-
        Writes to Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} do not reach the backup store in time
      description: >-
        The oldest acknowledged write that is not in the backup store is older than the snapshot settings explain. A
        restore would lose that write and all later ones.
      runbook_url: docs/runbooks/alerts.md#etcdbackuprpoexceeded
      runbook: >-
        Run `kubectl druid snapshot {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} --full --wait`, which stores the
        writes or reports the error. Then check the log of the leader's sidecar.

  - alert: EtcdBackupNotVerified
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_condition{type="BackupVerified",status="False"}) == 1
    for: 30m
    labels:
      severity: critical
    annotations:
      summary: >-
        The backup of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} fails its restore test
      description: >-
        The backup is not restorable, or differs from the cluster, and no new full snapshot has passed the test yet.
      runbook_url: docs/runbooks/alerts.md#etcdbackupnotverified
      runbook: >-
        Run `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`, which names the cause. Then take
        and test a full snapshot with `kubectl druid verify {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} --full
        --wait`.

  - alert: EtcdRestoreTestFailed
    expr: >-
      time() - max by (etcd_namespace, etcd) (druid_backup_verification_failure_timestamp_seconds) < 24 * 3600
      and on (etcd_namespace, etcd) max by (etcd_namespace, etcd) (druid_etcd_members) > 0
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: >-
        A restore test of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} failed within the last 24 hours
      description: >-
        A backup was not restorable, or differed from the cluster. The operator takes a new full snapshot, but the
        earlier snapshots may still be bad.
      runbook_url: docs/runbooks/alerts.md#etcdrestoretestfailed
      runbook: >-
        Read the condition BackupVerified and the Events with `kubectl describe etcd {{ $labels.etcd }} -n
        {{ $labels.etcd_namespace }}`. Find out what has changed or deleted snapshots in the backup store.

  - alert: EtcdRestoreTestOverdue
    expr: >-
      max by (etcd_namespace, etcd) (druid_backup_verification_overdue_timestamp_seconds) < time()
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: >-
        The last successful restore test of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} is too old
      description: >-
        Two scheduled times have passed without a successful test. The tests fail, are inconclusive, or wait for an
        upgrade or for unready members.
      runbook_url: docs/runbooks/alerts.md#etcdrestoretestoverdue
      runbook: >-
        Run `kubectl druid verify {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} --wait`, which verifies the backup
        or reports the cause.

  - alert: EtcdVolumeTooSmallForRestore
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_condition{type="RestoreSpaceAvailable",status="False"}) == 1
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: >-
        A volume of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} is too small for a restore
      description: >-
        A member's volume lacks the free space to restore the current database. Restores, recoveries and restore tests
        can fail.
      runbook_url: docs/runbooks/alerts.md#etcdvolumetoosmallforrestore
      runbook: >-
        Run `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`, which reports the required
        size, and raise spec.storageCapacity.

  - alert: EtcdBackupHistoryConflict
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_condition{type="BackupHistoryConsistent",status="False"}) == 1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: >-
        The backup store of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} holds conflicting histories
      description: >-
        The cluster has diverged from its backups, or a second cluster writes to the same prefix. Snapshots continue
        on a separate timeline, but the store may hold writes that the cluster lacks.
      runbook_url: docs/runbooks/alerts.md#etcdbackuphistoryconflict
      runbook: >-
        Run `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`, which names the timelines. Do
        not delete any snapshot. Stop a second writer, or give it its own prefix. Then decide which timeline to keep.

  - alert: EtcdAuthenticationFailing
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_condition{type="AuthenticationReady",status="False"}) == 1
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: >-
        The authentication of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} needs manual intervention
      description: >-
        etcd denies access to druid, a user has an empty password, or spec.auth cannot be applied.
      runbook_url: docs/runbooks/alerts.md#etcdauthenticationfailing
      runbook: >-
        Run `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`, which reports the cause and the
        remedy.

  - alert: EtcdSecondaryBackupFailing
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_condition{type="SecondaryBackupReady",status="False"}) == 1
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: >-
        The backups of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} are not copied to the secondary store
      description: >-
        Copies have failed or been refused for 30 minutes. If the primary store is lost, the latest backups are lost too.
      runbook_url: docs/runbooks/alerts.md#etcdsecondarybackupfailing
      runbook: >-
        Run `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}`, which reports the cause and the
        remedy.

  - alert: EtcdSnapshotCompactionFailing
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_condition{type="LastSnapshotCompactionSucceeded",status="False"}) == 1
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: >-
        Snapshot compaction of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} is failing
      description: >-
        Neither a snapshot compaction nor a full snapshot in its place has succeeded for an hour. No data is lost, but
        a restore takes longer as delta snapshots accumulate.
      runbook_url: docs/runbooks/alerts.md#etcdsnapshotcompactionfailing
      runbook: >-
        Check the condition LastSnapshotCompactionSucceeded in `kubectl get etcd {{ $labels.etcd }} -n
        {{ $labels.etcd_namespace }} -o yaml`. Retry with `kubectl druid snapshot {{ $labels.etcd }} -n
        {{ $labels.etcd_namespace }} --compacted --wait`. Usually the Job runs out of memory or time
        (spec.backup.snapshotCompaction), or its pod cannot be scheduled.

- name: druid-tasks
  rules:
  - alert: EtcdTaskFailed
    expr: >-
      max by (etcd_namespace, etcd, type, state) (etcddruid_operator_task_unresolved_failures{type!="verifyBackup"}) > 0
      and on (etcd_namespace, etcd) max by (etcd_namespace, etcd) (druid_etcd_members) > 0
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: >-
        Task {{ $labels.type }} of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} failed
      description: >-
        An EtcdOpsTask created by a user or the operator failed and will not be retried. The alert resolves when a
        later task of the same type succeeds, or when the task is deleted after spec.ttlSecondsAfterFinished.
      runbook_url: docs/runbooks/alerts.md#etcdtaskfailed
      runbook: >-
        Find the failed task with `kubectl get etcdopstasks -n {{ $labels.etcd_namespace }}`. Its status.lastErrors
        has the cause and a remedy. Fix the cause, then create a new task.

  - alert: EtcdTaskStuck
    expr: >-
      time() - min by (etcd_namespace, etcd, type, state) (etcddruid_operator_task_waiting_since_timestamp_seconds) >
      2 * 3600
      and on (etcd_namespace, etcd) max by (etcd_namespace, etcd) (druid_etcd_members) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: >-
        Task {{ $labels.type }} of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} is stuck in state
        {{ $labels.state }}
      description: >-
        An EtcdOpsTask has been pending or in progress for two hours. A running task blocks the other tasks of the
        Etcd, including the snapshot before an upgrade.
      runbook_url: docs/runbooks/alerts.md#etcdtaskstuck
      runbook: >-
        Check status.lastOperation in `kubectl get etcdopstasks -n {{ $labels.etcd_namespace }} -o yaml`, and the
        operator's log: `kubectl logs -n druid-system deployment/druid`. To cancel the task, delete it.

- name: druid-databases
  rules:
  - alert: EtcdDatabaseFragmented
    expr: >-
      max by (etcd_namespace, etcd, pod) (1 - etcd_mvcc_db_total_size_in_use_in_bytes{etcd_namespace!=""}
      / etcd_mvcc_db_total_size_in_bytes{etcd_namespace!=""} > 0.5
      and etcd_mvcc_db_total_size_in_bytes{etcd_namespace!=""}
      / etcd_server_quota_backend_bytes{etcd_namespace!=""} > 0.25)
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: >-
        The database of member {{ $labels.pod }} of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} is fragmented
      description: >-
        More than half of the database file is free space, and the file uses more than 25% of the quota. Free space
        counts toward the quota and the size of full snapshots.
      runbook_url: docs/runbooks/alerts.md#etcddatabasefragmented
      runbook: >-
        Defragment the members one at a time: `kubectl druid defrag {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}
        --wait`. Set spec.etcd.defragmentationSchedule to defragment regularly. If it is set and the file does not
        shrink, check the log of the leader's sidecar: `kubectl logs -n {{ $labels.etcd_namespace }} -c backup-restore
        -l app.kubernetes.io/part-of={{ $labels.etcd }} --prefix`.

  - alert: EtcdDatabaseNearQuota
    expr: >-
      max by (etcd_namespace, etcd, pod) (etcd_mvcc_db_total_size_in_bytes{etcd_namespace!=""}
      / etcd_server_quota_backend_bytes{etcd_namespace!=""}) >= 0.9
    for: 15m
    labels:
      severity: critical
    annotations:
      summary: >-
        The database of member {{ $labels.pod }} of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} is near its
        quota
      description: >-
        The database file has used at least 90% of the quota for 15 minutes, so automatic maintenance is disabled,
        blocked or insufficient. At the quota, etcd raises the NOSPACE alarm and rejects writes until the alarm is
        disarmed. The alarm also blocks upgrades.
      runbook_url: docs/runbooks/alerts.md#etcddatabasenearquota
      runbook: >-
        If much of the file is free space (see the dashboard), defragment: `kubectl druid defrag {{ $labels.etcd }} -n
        {{ $labels.etcd_namespace }} --wait`. If old revisions fill it, compact the history too: `kubectl druid
        compact {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} --defrag --wait`. Otherwise find the source of the
        writes, or raise spec.etcd.quota, which restarts the members one at a time. `kubectl druid preflight
        {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}` reports whether the size blocks an upgrade.

  - alert: EtcdDatabaseFull
    expr: >-
      max by (etcd_namespace, etcd) (druid_etcd_condition{type="DatabaseSpaceAvailable",status="False"}) == 1
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: >-
        Automatic maintenance cannot free space in Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }}
      description: >-
        The NOSPACE alarm has rejected writes for 5 minutes, or live data uses more than 80% of the quota after
        compaction and defragmentation.
      runbook_url: docs/runbooks/alerts.md#etcddatabasefull
      runbook: >-
        `kubectl druid doctor {{ $labels.etcd }} -n {{ $labels.etcd_namespace }}` reports what blocks the maintenance,
        or the largest key prefixes. Raise spec.etcd.quota, or delete keys and run `kubectl druid compact
        {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} --defrag --wait`.

- name: druid-certificates
  rules:
  - alert: EtcdCertificateExpiresSoon
    expr: >-
      min by (etcd_namespace, etcd, secret, key) (druid_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
      and on (etcd_namespace, etcd) max by (etcd_namespace, etcd) (druid_etcd_members) > 0
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: >-
        A certificate of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} expires within 14 days: Secret
        {{ $labels.secret }}
      description: >-
        The certificate in key {{ $labels.key }} of the Secret is about to expire or has expired. After expiry, TLS
        connections between members, sidecars, clients or the operator fail and the Etcd is unavailable. A CA bundle
        expires with its last certificate, a chain with its first.
      runbook_url: docs/runbooks/alerts.md#etcdcertificateexpiressoon
      runbook: >-
        Inspect the certificate: `kubectl get secret {{ $labels.secret }} -n {{ $labels.etcd_namespace }} -o yaml`.
        Have the issuer renew it in the same Secret. Pods reload it automatically, and the operator detects the
        renewal within an hour. If the alert persists after renewal, trigger a reconcile: `kubectl annotate etcd
        {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} druid.gardener.cloud/operation=reconcile`.

  - alert: EtcdCertificateExpires
    expr: >-
      min by (etcd_namespace, etcd, secret, key) (druid_certificate_expiry_timestamp_seconds) - time() < 3 * 86400
      and on (etcd_namespace, etcd) max by (etcd_namespace, etcd) (druid_etcd_members) > 0
    for: 10m
    labels:
      severity: critical
    annotations:
      summary: >-
        A certificate of Etcd {{ $labels.etcd_namespace }}/{{ $labels.etcd }} expires within 3 days: Secret
        {{ $labels.secret }}
      description: >-
        The certificate in key {{ $labels.key }} of the Secret is about to expire or has expired. After expiry, TLS
        connections between members, sidecars, clients or the operator fail and the Etcd is unavailable. A CA bundle
        expires with its last certificate, a chain with its first.
      runbook_url: docs/runbooks/alerts.md#etcdcertificateexpires
      runbook: >-
        Inspect the certificate: `kubectl get secret {{ $labels.secret }} -n {{ $labels.etcd_namespace }} -o yaml`.
        Have the issuer renew it in the same Secret. Pods reload it automatically, and the operator detects the
        renewal within an hour. If the alert persists after renewal, trigger a reconcile: `kubectl annotate etcd
        {{ $labels.etcd }} -n {{ $labels.etcd_namespace }} druid.gardener.cloud/operation=reconcile`.

- name: druid-operator
  rules:
  - alert: DruidOperatorAbsent
    expr: >-
      absent(etcddruid_build_info)
      or sum(leader_election_master_status and on (job, instance) etcddruid_build_info) == 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: >-
        No druid operator is active
      description: >-
        No operator is running, or no replica is the leader. Etcds continue to serve requests and take backups, but
        are not repaired or upgraded, and most other druid alerts cannot fire.
      runbook_url: docs/runbooks/alerts.md#druidoperatorabsent
      runbook: >-
        Check `kubectl get pods -n druid-system` and `kubectl logs -n druid-system deployment/druid`. `kubectl get
        lease -n druid-system` shows the holder of the leader election Lease.

  # The operator retries a failed reconcile at least every 30 seconds.
  - alert: DruidReconcileFailing
    expr: >-
      sum(rate(druid_etcd_reconcile_failures_total[5m])) > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: >-
        Reconciles of Etcds are failing
      description: >-
        Reconciles have failed repeatedly for 15 minutes. The affected Etcds are not repaired or updated, and their
        status and metrics may be outdated.
      runbook_url: docs/runbooks/alerts.md#druidreconcilefailing
      runbook: >-
        Find the Etcds and the cause with `kubectl logs -n druid-system deployment/druid | grep 'reconcile failed'`.
        Common causes are missing RBAC permissions, admission policies and resource quotas.

- name: druid-webhook
  rules:
  - alert: DruidWebhookFailing
    expr: >-
      sum(rate(etcddruid_webhook_requests_total{decision="failed"}[5m])) > 0
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: >-
        The etcd component protection webhook is failing
      description: >-
        The webhook cannot evaluate requests to update or delete the resources of Etcds, so these requests are
        rejected. This also affects Kubernetes controllers.
      runbook_url: docs/runbooks/alerts.md#druidwebhookfailing
      runbook: >-
        Find the cause with `kubectl logs -n druid-system deployment/druid | grep 'admission review failed'`. If
        legitimate requests are blocked and there is no quick fix, remove the webhook: `kubectl delete
        validatingwebhookconfiguration druid-webhook`. Etcds continue to run without the protection.

  - alert: DruidWebhookCertificateExpires
    expr: >-
      min(etcddruid_webhook_certificate_expiry_timestamp_seconds) - time() < 3 * 86400
    for: 10m
    labels:
      severity: critical
    annotations:
      summary: >-
        The certificate of the etcd component protection webhook expires within 3 days
      description: >-
        After expiry, the resources of Etcds cannot be updated or deleted. The operator renews a certificate that it
        generated a month before expiry. A certificate in server.webhooks.serverCertDir must be renewed by its issuer.
      runbook_url: docs/runbooks/alerts.md#druidwebhookcertificateexpires
      runbook: >-
        Find out why renewal fails with `kubectl logs -n druid-system deployment/druid | grep certificate`. To replace
        a generated certificate, delete its Secret.
