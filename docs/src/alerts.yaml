# Alert rules for Prometheus. They expect that all nodes of a cluster are scraped by one job, and those of another
# cluster by another one. Change `troop` in the first rule if your jobs have other names.
groups:
  - name: troop
    rules:
      # The cluster. The nodes judge it themselves, see reference/verdict.md.
      - alert: TroopNodeDown
        expr: up{job="troop"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: "Start the node again. If it is lost for good, let a new one join."
      - alert: TroopNoQuorum
        expr: max by (job) (troop_health_check{check="writable"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The configuration of {{ $labels.job }} cannot be changed"
          description: "`troop status` says why, usually that voters are down. The others go on proxying."
      - alert: TroopNodeCutOff
        expr: troop_health_reasons{code="no_quorum"} > 0 and on (job) max by (job) (troop_health_check{check="writable"}) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no contact with the leader"
          description: "It proxies with an old configuration. Its log names the members that it cannot reach."
      - alert: TroopStoreStopped
        expr: troop_health_check{check="live"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The store of {{ $labels.instance }} has stopped"
          description: "`troop health` and the log say why. Fix the cause, then restart the node."
      - alert: TroopNodeBehind
        expr: max by (job) (troop_health_reasons{code="node_behind"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A member of {{ $labels.job }} does not keep up with the changes"
          description: "`troop status` names it, and shows how far it is behind."
      - alert: TroopFault
        expr: max by (job, code) (troop_health_reasons{severity="error", code!~"no_quorum|store_stopped|disk_full|leader_unreachable|service_failing"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has a fault: {{ $labels.code }}"
          description: "`troop status` names the node, says what to do, and how many more failures the cluster tolerates."
      - alert: TroopNeedsAttention
        expr: max by (job, code) (troop_health_reasons{severity="warning", code!~"node_behind|disk_short|backup_failed|target_down|.*_expiring"}) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} needs attention: {{ $labels.code }}"
          description: "`troop status` names the node, and says what to do."
      # Members do not know how far edges are behind.
      - alert: TroopEdgeBehind
        expr: troop_served_revision < on (job) group_left () max by (job) (troop_served_revision offset 2m) and on (instance) troop_raft_role{role="edge"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not serve changes that are two minutes old"
          description: "`troop status` shows how far it is behind."
      - alert: TroopChangesSlow
        expr: histogram_quantile(0.99, rate(troop_propagation_seconds_bucket[5m])) > 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Changes take more than a second to become active on {{ $labels.instance }}"
          description: "The node is short of processor time, or plugins make very many changes."
      - alert: TroopRecordsSkipped
        expr: increase(troop_records_skipped_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use a record of the configuration"
          description: "The former version of the record stays in use. The log names it, and the reason."
      - alert: TroopSecretsNotCurrent
        expr: troop_vault_secrets{state!="current"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot read secrets from a vault"
          description: "A stale secret works until the node restarts; what needs a missing one fails. See troop status."
      - alert: TroopDiskShort
        expr: troop_disk_short == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
          description: "Free some space. Below `disk_reserve` a leader accepts only deletes and blocks."

      # Certificates and backups
      - alert: TroopNodeCertificateExpires
        expr: troop_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: { severity: critical }
        annotations:
          summary: "The certificate of {{ $labels.instance }} was not renewed"
          description: "Without it the node cannot connect to the others. Its log has the reason."
      # Two weeks before the end. Certificates for a short time, and those that `acme` renews, have less.
      - alert: TroopCertificateExpires
        expr: troop_served_certificate_warning_timestamp_seconds < time()
        labels: { severity: warning }
        annotations:
          summary: "The certificate {{ $labels.certificate }} expires soon"
          description: "Replace it. If the plugin `acme` has to renew it, the log says why it did not."
      # Twice `backup_schedule`, which is a day.
      - alert: TroopBackupMissing
        expr: time() - max by (job) (troop_backup_last_timestamp_seconds) > 2 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has no new backup"
          description: "`troop status` and the log of the leader say why."
      - alert: TroopBackupFails
        expr: sum by (job) (increase(troop_backup_failures_total[1h])) > 2
        labels: { severity: warning }
        annotations:
          summary: "Backups of {{ $labels.job }} fail"
          description: "`troop status` and the log of the leader say why."

      # Traffic
      - alert: TroopOverloaded
        expr: rate(troop_requests_shed_total[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is overloaded and refuses requests with 503"
          description: "Add nodes or processors, or look for a plugin that needs much time."
      # One failing service is one problem, for which only TroopServiceFails fires.
      - alert: TroopServerErrors
        expr: >-
          rate(troop_server_errors_total[5m]) / rate(troop_requests_total[5m]) > 0.05
          unless on (job) count by (job) (max by (job, service) (troop_service_failing) > 0) == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} answers more than 5 % of the requests with a 5xx"
          description: "`troop top` names the services, and says why."
      - alert: TroopServiceFails
        expr: max by (job, service) (troop_service_failing) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The service {{ $labels.service }} behind {{ $labels.job }} fails more than 1 % of its requests"
          description: "`troop status` says why, and since which revision."
      # Longer than the 5 minutes for which a node remembers a single failed request. If requests fail too, TroopServiceFails fires instead.
      - alert: TroopTargetDown
        expr: max by (job) (troop_health_reasons{code="target_down"}) > 0 unless on (job) troop_service_failing > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A target behind {{ $labels.job }} is down"
          description: "`troop status` names the target, the cause, and the nodes on which it fails."
      - alert: TroopConnectionsRejected
        expr: rate(troop_connections_rejected_total[5m]) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} closes connections of clients that have too many"
          description: "If the client is a load balancer, raise `connections_per_ip`."
      - alert: TroopRateLimitsIsolated
        expr: troop_rate_limit_isolated == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Rate limits apply to {{ $labels.instance }} alone"
          description: "It does not get the counters of the other nodes. Its log names those that it cannot reach."

      # Logs and traces
      - alert: TroopAccessLogIncomplete
        expr: increase(troop_access_lines_dropped_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} drops lines of the access log"
          description: "The disk, or what reads the output of the node, is too slow."
      - alert: TroopLogEntriesLost
        expr: increase(troop_log_entries_lost_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.plugin }} on {{ $labels.instance }} loses log entries"
          description: "Its server is unreachable, refuses them or is too slow. The log of the node has the reason."
      - alert: TroopSpansLost
        expr: increase(troop_spans_lost_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} loses trace spans"
          description: "The collector is unreachable, refuses them or is too slow."
      - alert: TroopTaskPanicked
        expr: increase(troop_task_panics_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A background task of {{ $labels.instance }} has ended with a bug"
          description: "Please report it with the log, and restart the node."
