# Prometheus alerting rules for the metrics of package admin. monitoring.md explains how to use them.
# Where all members report the same value, a rule uses the leader's value instead of aggregating. A problem then
# raises one alert instead of one for each member, and the values of another ensemble cannot mask it.
groups:
  - name: zk
    rules:
      - alert: ZkMemberStopped
        expr: zk_up == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The member on {{ $labels.instance }} has stopped: its log and livez say why."}
      - alert: ZkNoMembers # does not use "up", because many platforms drop the target of an instance that has exited
        expr: | # extend both lists with any other label that tells your ensembles apart
          max by (namespace, job) (max_over_time(zk_up[1d])) unless max by (namespace, job) (zk_up)
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "All members of {{ $labels.job }} have exited or cannot be scraped: see their logs, and Prometheus' targets."}
      - alert: ZkNoLeader
        expr: zk_has_leader == 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "The member on {{ $labels.instance }} knows no leader: writes wait."}
      - alert: ZkMemberNotReady
        expr: zk_ready == 0 and zk_has_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The member on {{ $labels.instance }} knows a leader but is not ready: readyz?verbose says why."}
      - alert: ZkTwoEnsembles
        expr: | # extend this list with any other label whose value differs between the instances of one ensemble
          sum without (
            instance, pod, node, kubernetes_pod_name, pod_template_hash, controller_revision_hash,
            statefulset_kubernetes_io_pod_name, apps_kubernetes_io_pod_index, topology_kubernetes_io_zone
          ) (zk_is_leader) > 1
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "{{ $value }} members lead, each with its own tree and locks: see 'there are two ensembles' in troubleshooting.md."}
      - alert: ZkFewVoters
        expr: | # if the target has a label "role" of its own, Prometheus renames zk's label to "exported_role"
          (zk_members{role="voter", exported_role=""} or zk_members{exported_role="voter"})
            < ignoring (role, exported_role) clamp_max(zk_wanted_voters, 3)
          and ignoring (role, exported_role) zk_is_leader == 1
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "The ensemble of {{ $labels.instance }} is down to {{ $value }} of three voters, and survives no failure: start more instances."}
      - alert: ZkMemberUnreachable
        expr: zk_member_reachable == 0 unless zk_member_voter == 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "Voter {{ $labels.peer }} does not answer the leader, and no observer has replaced it: the ensemble survives one failure fewer."}
      - alert: ZkMemberLags
        expr: zk_member_lag_writes > 10000
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Member {{ $labels.peer }} has {{ $value }} requests still to apply."}
      - alert: ZkMemberSlow
        expr: zk_member_slow > 0 unless ignoring (peer, part) zk_is_leader == 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "The {{ $labels.part }} of member {{ $labels.peer }} is slow or does not respond: readyz?verbose says how slow."}
      - alert: ZkLeaderChangesOften
        expr: increase(zk_raft_leader_changes_total[15m]) > 3
        for: 15m # as long as the window in expr, so that the leader changes of a single deploy do not fire the alert
        labels: {severity: warning}
        annotations: {summary: "The member on {{ $labels.instance }} loses its leader again and again: look at disks, pauses and the network."}
      - alert: ZkSlowDisk
        expr: rate(zk_log_fsync_duration_seconds_sum[5m]) / rate(zk_log_fsync_duration_seconds_count[5m]) > 0.1 unless ignoring (about) max_over_time(zk_warning{about="load"}[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A write to the log on {{ $labels.instance }} takes {{ $value | humanizeDuration }}."}
      - alert: ZkSlowWrites
        expr: rate(zk_write_duration_seconds_sum[5m]) / rate(zk_write_duration_seconds_count[5m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A write on {{ $labels.instance }} takes {{ $value | humanizeDuration }}."}
      - alert: ZkStateDiffers
        expr: zk_state_hash_mismatches_total > 0
        labels: {severity: critical}
        annotations: {summary: "The member on {{ $labels.instance }} stopped because its state differs from the leader's."}
      - alert: ZkWatchersTooSlow
        expr: increase(zk_watch_events_dropped_total[5m]) > 0
        for: 15m # longer than the window in expr, so that a single burst does not fire the alert
        labels: {severity: warning}
        annotations: {summary: "Watches on {{ $labels.instance }} keep overflowing: their consumers read everything again each time."}
      - alert: ZkSpaceLow
        expr: zk_size_bytes / zk_size_limit_bytes > 0.8
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The tree takes {{ $value | humanizePercentage }} of its size limit: readyz?verbose names the member, and its memory, disk or MaxDataBytes. See 'The tree is full' in troubleshooting.md."}
      - alert: ZkNoSpace
        expr: increase(zk_no_space_writes_total[5m]) > 0
        labels: {severity: critical}
        annotations: {summary: "The member on {{ $labels.instance }} refuses writes for lack of space: its log names the memory, the disk or MaxDataBytes. See 'The tree is full' in troubleshooting.md."}
      - alert: ZkMuchData
        expr: zk_data_bytes > 2e9
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The tree has {{ $value | humanize1024 }}B, and every member keeps it in memory."}
      - alert: ZkWrongAddress
        expr: zk_warning{about="address"} > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The member on {{ $labels.instance }} cannot reach another at the address that it advertises: readyz?verbose names it."}
      - alert: ZkCertificateExpires
        expr: zk_warning{about="certificate"} > 0
        labels: {severity: critical}
        annotations: {summary: "A certificate of the member on {{ $labels.instance }} expires soon or has expired: renew it before you restart any member. readyz?verbose names it."}
      - alert: ZkTimeAhead
        expr: zk_warning{about="clock"} > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The ensemble's time is ahead of the clock on {{ $labels.instance }}: check that clock, then see troubleshooting.md."}
      - alert: ZkExpiryBacklog
        expr: zk_warning{about="expiry"} > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "The leader on {{ $labels.instance }} is late in deleting expired znodes: look for a slow or overloaded member."}
      - alert: ZkBusyHost
        expr: zk_warning{about="load"} > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Goroutines on {{ $labels.instance }} wait for a processor, so writes are slow and locks may be lost: see Share a process in deploy.md."}
      - alert: ZkMetricsHidden
        expr: zk_warning{about="proxy"} > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is scraped through a proxy without a login, so the metrics of queues, locks, schedules and shards are missing: give the scraper a login that Handler.Auth accepts, or scrape the instance directly."}
      - alert: ZkSequenceRunsOut
        expr: zk_warning{about="sequence"} > 0
        labels: {severity: warning}
        annotations: {summary: "A znode is running out of sequence numbers for ZooKeeper's clients: the log on {{ $labels.instance }} names it."}
      - alert: ZkDeadLetters
        expr: zk_queue_dead_letters > 0 unless ignoring (queue) zk_is_leader == 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.queue }} has {{ $value }} dead letters: fix the cause, then redrive them."}
      - alert: ZkQueueBacklog
        expr: (zk_queue_age_seconds > 600 unless zk_queue_dead_letters > 0) unless ignoring (queue) zk_is_leader == 0
        for: 2m # the age leaves out a held tenant, but not between two of its holds
        labels: {severity: warning}
        annotations: {summary: "A job in {{ $labels.queue }} has waited for {{ $value | humanizeDuration }}."}
      - alert: ZkQueueFailing
        expr: max_over_time(zk_queue_failing_jobs[5m]) > 0 unless ignoring (queue) zk_is_leader == 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Jobs in {{ $labels.queue }} keep failing: the workers log each error as 'job failed'."}
      - alert: ZkJobUndecodable # raise the threshold of 20 minutes (1200) if your rolling deploys take longer
        expr: max_over_time(zk_queue_undecodable_seconds[5m]) > 1200 unless ignoring (queue) zk_is_leader == 0
        labels: {severity: warning}
        annotations: {summary: "No worker of {{ $labels.queue }} could decode a job for {{ $value | humanizeDuration }}: the workers log why as 'job cannot be decoded'."}
      - alert: ZkJobStuck
        expr: zk_stuck_jobs > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A job of {{ $labels.queue }} ignores its timeout on {{ $labels.instance }}, and keeps its worker until that process restarts."}
      - alert: ZkScheduleFailing
        expr: zk_cron_consecutive_failures > 0 unless ignoring (schedule) zk_is_leader == 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The last run of {{ $labels.schedule }} has failed: zkctl schedule list shows the error."}
      - alert: ZkScheduleOverdue
        expr: time() - zk_cron_next_run_timestamp_seconds > 600 unless ignoring (schedule) zk_is_leader == 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.schedule }} is {{ $value | humanizeDuration }} overdue: no instance runs it, or its last run has not ended."}
      - alert: ZkShardsUnserved # aggregates, because an ACL may hide the shards from a leader that runs no instance
        expr: max by (namespace, job, partitioner) (zk_unserved_shards) > 0 # add any other label that tells your ensembles apart
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "{{ $value }} shards stay unserved: zkctl shards --unserved {{ $labels.partitioner }} lists them."}
