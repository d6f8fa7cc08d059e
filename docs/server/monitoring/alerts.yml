# Prometheus alert rules for raftd and for applications that use the Raft library. Put each cluster
# in its own job. An alert's `remedy` says what to do when it fires. docs/reference/alerts.md is
# generated from this file.
groups:
  - name: raft
    rules:
      # A member that is down exports no metrics, so this rule uses `up`, which Prometheus adds to
      # every target. The second half of the expression limits the rule to Raft clusters.
      - alert: RaftMajorityDown
        expr: sum by (job) (up) <= count by (job) (up) / 2 and on (job) last_over_time(raft_has_leader[7d])
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "at least half of the members of {{ $labels.job }} are down"
          description: "Prometheus can reach only {{ $value }} of the members, and writes need a majority. Start the members that are down. See docs/reference/alerts.md#raftmajoritydown"
          remedy: "If the members are already running, check that you can fetch their `/metrics` from the Prometheus server. If a majority have permanently lost their data, see docs/server/quorum-loss.md."

      # When a target disappears from service discovery, even its `up` series disappears, so no
      # other rule would notice.
      - alert: RaftMembersVanished
        expr: count by (job) (last_over_time(raft_has_leader[7d])) unless on (job) up
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus has no targets for {{ $labels.job }}"
          description: "Service discovery lists none of the members, so the cluster is either down or unmonitored. Check that its pods or machines still exist. See docs/reference/alerts.md#raftmembersvanished"
          remedy: "If you removed the cluster on purpose, silence the alert for seven days."

      - alert: RaftMemberDown
        expr: up == 0 and on (job) last_over_time(raft_has_leader[7d])
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "member {{ $labels.instance }} of {{ $labels.job }} is down"
          description: "Prometheus can't scrape this member. Check that the process is running and that its port is reachable. See docs/reference/alerts.md#raftmemberdown"
          remedy: "Check the member's log to find out why it stopped. If you can't bring the member back, see docs/server/replace-member.md."

      - alert: RaftNoLeader
        expr: max by (job) (raft_has_leader) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no leader"
          description: "The cluster can't accept writes without a leader. Check which members are down or can't reach each other. See docs/reference/alerts.md#raftnoleader"
          remedy: "Run `raftctl status --cluster` to see which members are up. Once a majority is connected, it elects a leader within seconds. If a majority have permanently lost their data, see docs/server/quorum-loss.md."

      # Voters with hung disks still respond, so the cluster can have a leader and yet commit
      # nothing. The rule looks only at recent leaders, because a disconnected follower may hold
      # old uncommitted entries.
      - alert: RaftCommitsStalled
        expr: max by (job) (raft_last_index > raft_commit_index and ignoring (role) max_over_time(raft_role{role="leader"}[2m]) == 1) unless on (job) changes(raft_commit_index[2m]) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} isn't committing writes"
          description: "The leader has pending writes, but too few voters are storing them. Check the voters' disks. See docs/reference/alerts.md#raftcommitsstalled"
          remedy: "Run `raftctl status --cluster` to see which voters the leader is waiting for, and then see docs/server/disks.md#slow-disks."

      - alert: RaftStateMachineHangs
        expr: raft_trouble{kind="state_machine_hangs"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "member {{ $labels.instance }} of {{ $labels.job }} has stopped applying writes"
          description: "The member's state machine is stuck, so requests to it time out. Send clients to other members, and check this member's disk. See docs/reference/alerts.md#raftstatemachinehangs"
          remedy: "If you run `raftd`, check whether the member's disk is full or hung. If you run your own application, look for a call to `apply` that blocks. Restart the member if it stays stuck."

      - alert: RaftQuorumAtRisk
        expr: max by (job) (raftd_failures_tolerated) == 0 and max by (job) (raftd_voters) > 1 and max by (job) (raftd_members) > 2
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} can't tolerate another failure"
          description: "If one more voter fails, the cluster will stop accepting writes. Start or replace the members that are down. See docs/reference/alerts.md#raftquorumatrisk"
          remedy: "Run `raftctl status`, which names each cause and its remedy. If a member can't be repaired, see docs/server/replace-member.md."

      - alert: RaftMemberSilent
        expr: raft_peer_is_silent == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "member {{ $labels.peer }} of {{ $labels.job }} isn't responding to the leader"
          description: "The member is down, disconnected, or hung. Check its process and its network connection to the leader. See docs/reference/alerts.md#raftmembersilent"
          remedy: "Look up the member's ID with `raftctl member list`. If the member is running, its log lists the peers that it can't reach."

      - alert: RaftLinkDown
        expr: raft_member_degraded{reason="partly_connected"} == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "member {{ $labels.instance }} of {{ $labels.job }} can't reach some of its peers"
          description: "The peers are running, but the link to them is down in at least one direction. The member's log names them. Check firewalls and routes. See docs/reference/alerts.md#raftlinkdown"
          remedy: "Run `raftctl status` to see which members can't reach each other. Each member should be able to connect to every other member's peer port."

      - alert: RaftElectionsRepeat
        expr: sum by (job) (increase(raft_elections_total{cause!="transfer"}[15m])) > 5
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} is holding frequent elections"
          description: "There were more than five unplanned elections in 15 minutes, and each one can interrupt writes. Check the dashboard for their cause. See docs/reference/alerts.md#raftelectionsrepeat"
          remedy: "The dashboard shows the cause. For `timeout`, check the leader's disk, CPU load, and network, or raise `--election-timeout`. For `connection_lost`, look for process restarts and network failures. For `no_result`, check that a majority of the voters are connected."

      - alert: RaftMemberBehind
        expr: raft_peer_lag_entries > 10000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "member {{ $labels.peer }} of {{ $labels.job }} is {{ $value }} entries behind the leader"
          description: "The member can't keep up with the rate of writes. Compare its disk and network latency with the other members'. See docs/reference/alerts.md#raftmemberbehind"
          remedy: "If you just started the member, it's probably still catching up and needs no action. See docs/server/catching-up.md."

      # A member in a distant region is always slow, so the rule ignores members that have been slow
      # for most of the last day.
      - alert: RaftMemberSlow
        expr: avg_over_time(raft_member_degraded{reason="slow"}[5m]) > 0.5 and avg_over_time(raft_member_degraded{reason="slow"}[1d]) < 0.5
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "member {{ $labels.instance }} of {{ $labels.job }} has become slow"
          description: "The member takes at least twice as long as another member to reach a majority, which delays its clients. Check its network and whether its CPU is throttled. See docs/reference/alerts.md#raftmemberslow"
          remedy: "See docs/server/slow-members.md. The alert ignores a member that has been slow for more than half of the last 24 hours, so it can clear although nothing has improved."

      - alert: RaftLeaderMoved
        expr: increase(raft_leader_moves_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "member {{ $labels.instance }} of {{ $labels.job }} gave up leadership (reason: {{ $labels.reason }})"
          description: "The member was slow or couldn't reach some of its peers, so a healthier member took over. Any member's log has the details. Check this member's network and CPU. See docs/reference/alerts.md#raftleadermoved"
          remedy: "Run `raftctl status` to see the round trips or the missing links that caused the move. If the previous leader is simply far from the other members, you don't need to do anything."

      - alert: RaftCommitSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(raft_proposal_stage_seconds_bucket{stage="committed"}[5m]))) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "writes to {{ $labels.job }} are taking {{ $value | humanizeDuration }} to commit"
          description: "The 99th percentile of commit latency on {{ $labels.instance }} is above 500 ms. Check the write stages on the dashboard to see whether disks or the network are slow. See docs/reference/alerts.md#raftcommitslow"
          remedy: "See docs/server/slow-writes.md."

      - alert: RaftSyncSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(raft_sync_seconds_bucket[5m]))) > 0.1 or max by (job, instance) (raftd_disk_is_slow) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "the disk on {{ $labels.instance }} is slow"
          description: "The 99th percentile of disk sync latency is above 100 ms, or the disk keeps stalling. Check whether the disk is failing or another process is using it. See docs/reference/alerts.md#raftsyncslow"
          remedy: "Clients may not notice until a member with a fast disk goes down. See docs/server/disks.md#slow-disks."

      - alert: RaftApplyBehind
        expr: raft_commit_index - raft_applied_index > 10000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} committed entries waiting to be applied"
          description: "The member applies writes more slowly than they are committed, which delays responses and reads. Look for very large requests. See docs/reference/alerts.md#raftapplybehind"
          remedy: "If you run your own application, profile its `apply` method. If you run `raftd`, look for very large requests. See docs/server/load.md#find-slow-and-large-requests."

      - alert: RaftQueueNearlyFull
        expr: raft_queue_bytes / raft_queue_bytes_max > 0.8
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "the {{ $labels.queue }} queue on {{ $labels.instance }} is nearly full"
          description: "The queue is {{ $value | humanizePercentage }} full. At its limit, the member rejects requests or stops reading from its peers. Check the write stages on the dashboard to find the bottleneck. See docs/reference/alerts.md#raftqueuenearlyfull"
          remedy: "If the queue is `apply`, the state machine is slow. If it's `forwarded`, the connection to the leader is slow, and if it's `inbox_bulk`, this member is slower than the leader. If it's `admission` or `uncommitted`, writes arrive faster than they're committed, so see docs/server/slow-writes.md."

      - alert: RaftProposalsFail
        expr: increase(raft_proposals_failed_total[15m]) > 100
        labels:
          severity: warning
        annotations:
          summary: "writes are failing on {{ $labels.instance }}"
          description: "{{ $value }} writes failed in the last 15 minutes. Check the member's log for the reason. See docs/reference/alerts.md#raftproposalsfail"
          remedy: "The usual causes are a full queue, a full disk on the leader, and requests that are too large."

      - alert: RaftDiskFull
        expr: raft_storage_has_room == 0
        labels:
          severity: critical
        annotations:
          summary: "the disk on {{ $labels.instance }} is nearly full"
          description: "This member can't accept writes as the leader until it has more disk space. Free up space or enlarge the volume. See docs/reference/alerts.md#raftdiskfull"
          remedy: "See docs/server/free-space.md#a-nearly-full-disk."

      # A put is rejected if it would exceed the quota, so the database can be full while its size
      # is still below the quota. That's why this rule also checks the NOSPACE alarm. A nearly full
      # disk raises the same alarm, but RaftDiskFull covers that case.
      - alert: RaftdStoreFull
        expr: (raftd_alarm_active{alarm="NOSPACE"} == 1 unless on (job, instance) raft_storage_has_room == 0) or on (job, instance) etcd_mvcc_db_total_size_in_bytes >= (etcd_server_quota_backend_bytes > 0)
        labels:
          severity: critical
        annotations:
          summary: "the database on {{ $labels.instance }} is full"
          description: "Puts are being rejected because the database reached its quota, the key index reached its memory limit, or a client raised the NOSPACE alarm. Check the member's log, then delete keys and compact. See docs/reference/alerts.md#raftdstorefull"
          remedy: "See docs/server/free-space.md."

      - alert: RaftdStoreNearlyFull
        expr: etcd_mvcc_db_total_size_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "the database on {{ $labels.instance }} is nearly full"
          description: "The database is using {{ $value | humanizePercentage }} of its quota, and puts will be rejected at 100%. Compact old revisions, delete keys, or raise the quota. See docs/reference/alerts.md#raftdstorenearlyfull"
          remedy: "See docs/server/free-space.md#the-storage-quota."

      - alert: RaftdDataCorrupt
        expr: raftd_alarm_active{alarm="CORRUPT"} == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} reports the CORRUPT alarm"
          description: "A member of {{ $labels.job }} has stopped serving because its data is wrong. Keep all data directories, and check its log for the remedy. See docs/reference/alerts.md#raftddatacorrupt"
          remedy: "**Keep all data directories**, and look up the member's message in docs/server/repair.md#find-your-symptom."

      - alert: RaftdDataDiffers
        expr: raftd_peers_with_different_data > 0
        labels:
          severity: critical
        annotations:
          summary: "members of {{ $labels.job }} have different data"
          description: "A corruption check on {{ $labels.instance }} found that another member's data differs from its own. Check its log to identify that member. See docs/reference/alerts.md#raftddatadiffers"
          remedy: "See docs/server/repair.md#diverged-data."

      - alert: RaftStatesDiffer
        expr: raft_trouble{kind=~"other_state|wrong_state"} == 1
        labels:
          severity: critical
        annotations:
          summary: "the state on {{ $labels.instance }} differs from a peer's"
          description: "Two replicas of {{ $labels.job }} have different states or incompatible types. Check this node's log for the peer, the difference, and the remedy. See docs/reference/alerts.md#raftstatesdiffer"
          remedy: "See docs/library/errors.md#replicas-that-differ."

      - alert: RaftMemberEmpty
        expr: raft_trouble{kind=~"waiting_for_founders|not_admitted|behind"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "member {{ $labels.instance }} of {{ $labels.job }} is missing data and can't participate"
          description: "The member is waiting for the other initial members, for readmission, or for log entries that only a peer has. Check its log to see which. See docs/reference/alerts.md#raftmemberempty"
          remedy: "Look up the alert's `kind` label in docs/server/repair.md#find-your-symptom."

      - alert: RaftMemberCannotCatchUp
        expr: raft_trouble{kind="cannot_catch_up"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "member {{ $labels.instance }} of {{ $labels.job }} can't catch up with the leader"
          description: "The member is out of disk space, can't fetch a snapshot, or can't keep up with writes. Check its log for the reason. See docs/reference/alerts.md#raftmembercannotcatchup"
          remedy: "See docs/server/catching-up.md."

      - alert: RaftMajorityEmpty
        expr: max by (job) (raft_trouble{kind="majority_empty"}) == 1
        labels:
          severity: critical
        annotations:
          summary: "a majority of the members of {{ $labels.job }} have lost their data"
          description: "The cluster can't accept writes. Keep the data directory of the surviving member named in the logs, because it may be the only copy. See docs/reference/alerts.md#raftmajorityempty"
          remedy: "**Keep the surviving member's data directory**, and see docs/server/repair.md#a-majority-of-empty-disks."

      - alert: RaftTwoHistories
        expr: max by (job) (raft_trouble{kind=~"two_histories|second_cluster|other_cluster"}) == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has split into two clusters with different data"
          description: "Clients may be using the wrong cluster. Stop the clients, and keep all data directories until you have chosen which cluster to keep. See docs/reference/alerts.md#rafttwohistories"
          remedy: "**Keep all data directories**, and look up the member's message in docs/server/repair.md#find-your-symptom."

      - alert: RaftDiskWentBack
        expr: max by (job) (raft_trouble{kind="set_back"}) == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "a disk in {{ $labels.job }} was rolled back to an older copy"
          description: "The affected member can't vote until it catches up, which requires a quorum of the other voters. Start any members that are down. After member update, start the member at its new address. See docs/reference/alerts.md#raftdiskwentback"
          remedy: "See docs/server/repair.md#rolled-back-disk."

      - alert: RaftWritesLost
        expr: max by (job) (raft_trouble{kind=~"lost_writes|missing_writes"}) == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has lost writes that may have been acknowledged"
          description: "The cluster has stopped serving. The member named in the logs still has the lost writes. Keep its data directory. See docs/reference/alerts.md#raftwriteslost"
          remedy: "**Keep the data directory of the member that still has the writes**, and see docs/server/repair.md#lost-writes."

      - alert: RaftLogDamaged
        expr: raft_storage_damaged_segments > 0
        labels:
          severity: critical
        annotations:
          summary: "the Raft log on {{ $labels.instance }} is corrupted"
          description: "The member found a corrupted log segment. Restart it so that it fetches good copies from its peers, and plan to replace its disk. See docs/reference/alerts.md#raftlogdamaged"
          remedy: "See docs/server/repair.md#corrupted-disk."

      - alert: RaftSnapshotsFail
        expr: increase(raft_snapshot_failures_total[1h]) > 2 or on (job, instance) raft_trouble{kind="unreadable_snapshot"} == 1
        labels:
          severity: warning
        annotations:
          summary: "snapshots are failing on {{ $labels.instance }}"
          description: "Without snapshots, the Raft log grows until the disk is full. Check the member's log for the reason. See docs/reference/alerts.md#raftsnapshotsfail"
          remedy: "The usual cause is a full disk, so see docs/server/free-space.md#a-nearly-full-disk. In your own application, the state may have a type that can't be read back. See docs/library/schema-changes.md#types-that-you-can-use."

      - alert: RaftHealthCondition
        expr: raft_trouble{kind!~"waiting_for_founders|not_admitted|behind|cannot_catch_up|majority_empty|two_histories|other_cluster|set_back|lost_writes|missing_writes|second_cluster|wrong_state|other_state|unreadable_snapshot|state_machine_hangs"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} reports the health condition {{ $labels.kind }}"
          description: "No other alert covers this condition. Check the member's log for the cause and the remedy. See docs/reference/alerts.md#rafthealthcondition"
          remedy: "If the kind is `removed`, the member no longer belongs to the cluster, so stop its process. Any other kind means that the member runs a release that is newer than your alert rules, so install the `alerts.yml` from that release."

      - alert: RaftdValuesDamaged
        expr: raftd_value_damaged > 0 or increase(raftd_value_repairs_total[1h]) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} found corrupted values on its disk"
          description: "Check the member's disk. Its log lists the corrupted files and any keys that couldn't be repaired from another member. See docs/reference/alerts.md#raftdvaluesdamaged"
          remedy: "If `raftd_value_damaged` stays above 0, the member couldn't repair some values. See docs/server/corrupted-values.md."

      - alert: RaftdIndexNearlyFull
        expr: raftd_index_bytes / raftd_index_max_bytes > 0.9
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "the key index on {{ $labels.instance }} is near its memory limit"
          description: "Writes will be rejected when the index reaches its limit. Delete keys and compact old revisions, or give the members more memory. See docs/reference/alerts.md#raftdindexnearlyfull"
          remedy: "See docs/server/value-files.md#limit-the-size-of-the-index."

      - alert: RaftdBackupsLag
        expr: raftd_backup_lag_seconds > 60 or increase(raftd_backup_failures_total[10m]) > 20
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "backups of {{ $labels.job }} are falling behind"
          description: "Recent writes may be missing from the backups. Check the log on {{ $labels.instance }} for the reason. See docs/reference/alerts.md#raftdbackupslag"
          remedy: "Check whether the backup location is slow, full, or unreachable. If only followers report a backup lag, either they're cut off from the quorum or the leader has different backup settings. See docs/server/backup.md#if-something-goes-wrong."

      - alert: RaftdBackupsFail
        expr: raftd_backup_full_overdue_seconds > 600 or increase(raftd_backup_failures_total[10m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "backup operations for {{ $labels.job }} keep failing"
          description: "Full backups or the deletion of old backups keep failing, so restores will take longer or the backup location will fill up. Check the leader's log for the reason. See docs/reference/alerts.md#raftdbackupsfail"
          remedy: "Usually the backup location is full, limits the size of uploads, or doesn't allow the leader to delete files. After you fix the cause, run a test restore. See docs/server/backup.md#verify-your-backups."

      - alert: RaftdCertificateExpires
        expr: raftd_certificate_expiration_timestamp_seconds - time() < 21 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "a certificate on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Renew the certificate {{ $labels.common_name }} in {{ $labels.file }}. TLS connections that depend on it will fail once it expires. See docs/reference/alerts.md#raftdcertificateexpires"
          remedy: "See docs/server/certificates.md#renew-certificates."
