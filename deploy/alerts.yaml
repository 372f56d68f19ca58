# Alert rules for Prometheus 2.42 or newer about what cleave sees and does on a node. docs/metrics.md says what the metrics mean. Tests try
# each rule with Prometheus's own code (integration/alerts).
#
# An alert starts anew when one of its labels changes. So it has only those that say what it is about, and its text looks up the rest.
groups:
  - name: cleave-fast
    interval: 15s
    rules:
      - alert: CleaveStorageBroken
        # cleave may go down with the disk.
        expr: max by (instance) (last_over_time(cleave_storage_broken[10m])) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            Storage on {{ $labels.instance }} is broken
            {{- with printf "cleave_findings{instance=%q,severity='critical'}" $labels.instance | query }}: {{ first . | label "kind" }}{{ end }}
          description: Pods can't start or write there. Cordon the node; kubectl cleave {{ $labels.instance }} says which filesystem to check, and how.
      - alert: CleaveFilesystemFillsSoon
        # Jobs that write fast and clean up have such a forecast all day. They are ignored while they leave half of the room.
        expr: >-
          min by (instance, device) (cleave_filesystem_short_in_seconds) < 300
          unless min by (instance, device) (cleave_filesystem_room_ratio / max_over_time(cleave_filesystem_room_ratio[10m])) > 0.5
        for: 45s
        keep_firing_for: 5m
        labels: {severity: warning}
        annotations:
          summary: Device {{ $labels.device }} on {{ $labels.instance }} will be short in {{ $value | humanizeDuration }}
          description: >-
            {{ with printf "cleave_filesystem_short_in_seconds{instance=%q,device=%q,grower!=''}" $labels.instance $labels.device | query -}}
            {{ first . | label "grower" }} is growing fastest. {{ end }}kubectl cleave {{ $labels.instance }} shows who holds most, and what to do.
  - name: cleave
    rules:
      - alert: CleaveFilesystemShortWithinHours
        # At that rate 8 % of the room goes in half an hour. A disk that gets its room back is not filling, and a job that
        # leaves half of the room may still clean up.
        expr: >-
          min by (instance, device) (min_over_time(cleave_filesystem_short_in_seconds[2m])) < 6 * 3600
          unless min by (instance, device) (max_over_time(cleave_filesystem_room_ratio[5m]) / max_over_time(cleave_filesystem_room_ratio[35m])) > 0.93
          unless min by (instance, device) (max_over_time(cleave_filesystem_room_ratio[1m]) / max_over_time(cleave_filesystem_room_ratio[6h])) > 0.5
        for: 10m
        keep_firing_for: 15m
        labels: {severity: warning}
        annotations:
          summary: Device {{ $labels.device }} on {{ $labels.instance }} will be short in {{ $value | humanizeDuration }}
          description: >-
            This assumes that its recent growth continues.
            {{ with printf "cleave_filesystem_short_in_seconds{instance=%q,device=%q,grower!=''}" $labels.instance $labels.device | query -}}
            {{ first . | label "grower" }} is growing fastest. {{ end }}cleave status --since 6h shows what grew.
      - alert: CleaveHostFillsFilesystem
        expr: max by (instance, device) (cleave_filesystem_host_writer_bytes)
        keep_firing_for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $writer := "The host" }}{{ $path := "" -}}
            {{ range printf "cleave_filesystem_host_writer_bytes{instance=%q,device=%q}" $labels.instance $labels.device | query -}}
            {{ $writer = .Labels.writer }}{{ $path = .Labels.path }}{{ end -}}
            {{ $writer }} is filling device {{ $labels.device }} on {{ $labels.instance }}{{ with $path }} with {{ . }}{{ end }}
          description: It has {{ $value | humanize1024 }}B there, and evicting pods does not stop it. Stop it, or let cleave delete its old files with reclaim.hostFiles.
      - alert: CleaveFilesystemShort
        # A tenth of a large disk is plenty, unless the kubelet evicts pods for it or it will be nearly gone in an hour.
        # The kubelet may evict cleave's pod too, and then its last word counts while kube-state-metrics has DiskPressure.
        expr: >-
          max by (instance, device) (
            last_over_time(cleave_filesystem_kubelet_evicts[1d])
            and on (instance) label_replace(kube_node_status_condition{condition="DiskPressure", status="true"} == 1, "instance", "$1", "node", "(.*)")
            unless on (instance) cleave_build_info
          ) == 1
          or max by (instance, device) (cleave_filesystem_short) == 1
          unless (
            max by (instance, device) (cleave_filesystem_kubelet_evicts) == 0
            and min by (instance, device) (predict_linear(cleave_filesystem_available_bytes[15m], 3600)) > 20 * 2^30
            unless min by (instance, device) (predict_linear(cleave_filesystem_inodes_free[15m], 3600)) < 100000
          )
        for: 5m
        keep_firing_for: 5m
        labels: {severity: critical}
        annotations:
          summary: Device {{ $labels.device }} on {{ $labels.instance }} is short of space or inodes
          description: The kubelet may not watch this disk. cleave status shows who fills it, and whether anything is deleted or evicted for it.
      - alert: CleaveFilesystemLow
        expr: max by (instance, device) (cleave_filesystem_short) == 1 and max by (instance, device) (cleave_filesystem_kubelet_evicts) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Device {{ $labels.device }} on {{ $labels.instance }} is below its minimum of space or inodes
          description: The kubelet evicts no pod for this disk, so writes fail once it is full. cleave status shows who fills it.
      - alert: CleaveKubeletEvicts
        # The range outlasts cleave's own pod, which may be evicted next.
        expr: min by (instance) (min_over_time(cleave_kubelet_eviction_age_seconds[5m])) < 600
        labels: {severity: warning}
        annotations:
          summary: The kubelet on {{ $labels.instance }} has evicted a pod for a full disk or for its limit of storage
          description: kubectl get pods -A --field-selector spec.nodeName={{ $labels.instance }},status.phase=Failed lists such pods, and kubectl cleave explain POD says why one was evicted.
      - alert: CleaveDown
        # Its gateway answers alone, or nothing answers, or it has vanished from a node that is short, as it does when it is evicted.
        # A node that is removed raises nothing otherwise.
        expr: >-
          (
            group by (instance) (cleave_rollout_state) unless group by (instance) (cleave_daemon_expected == 0)
            or group by (instance) (up{job="cleave"} == 0)
            or group by (instance) (last_over_time(cleave_filesystem_kubelet_evicts[1h]) == 1)
          ) unless group by (instance) (cleave_build_info)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: cleave on {{ $labels.instance }} is down
          description: The other alerts can't fire for this node. See the status and the log of cleave's pod there, or with the proxy journalctl -u cleave.
      - alert: CleaveKeepsFailing
        # Each time it is back, CleaveDown begins to wait anew.
        expr: >-
          sum by (instance) (count_over_time(cleave_build_info[20m])) < 0.5 * sum by (instance) (sum_over_time(cleave_daemon_expected[20m]))
          and sum by (instance) (count_over_time(cleave_build_info[6m]))
        for: 15m
        keep_firing_for: 10m
        labels: {severity: warning}
        annotations:
          summary: cleave on {{ $labels.instance }} is down most of the time
          description: It may run out of memory. See the status and the log of cleave's pod there, or with the proxy journalctl -u cleave.
      - alert: CleavePodsMissing
        # A pod that does not run can't be scraped, so this needs kube-state-metrics. New nodes don't count yet.
        expr: max(min_over_time(kube_daemonset_status_desired_number_scheduled{daemonset="cleave"}[10m])) - (count(cleave_rollout_state) or vector(0)) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: cleave's pod is missing on {{ $value }} nodes
          description: The other alerts can't fire for them. kubectl cleave names them, with the reasons.
      - alert: CleavePodNearLimit
        # No "for": the kubelet gives no grace either.
        expr: max by (instance, namespace, pod, kind, name) (cleave_pod_limit_used_ratio) > 0.8
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} uses {{ $value | humanizePercentage }} of {{ if $labels.name }}the limit of its {{ $labels.kind }} {{ $labels.name }}{{ else }}its ephemeral-storage limit{{ end }}"
          description: Above the limit the kubelet evicts the pod. kubectl cleave du -n {{ $labels.namespace }} {{ $labels.pod }} shows its largest files.
      - alert: CleaveClaimNearSize
        # A claim may move to another node with its pod.
        expr: max by (namespace, persistentvolumeclaim) (cleave_claim_used_bytes / cleave_claim_size_bytes) > 0.8
        for: 5m
        keep_firing_for: 5m
        labels: {severity: warning}
        annotations:
          summary: Claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} uses {{ $value | humanizePercentage }} of its size
          description: At its size writes fail, or with a provisioner like local-path they go on and fill the node's disk. kubectl cleave pods --volumes -n {{ $labels.namespace }} shows its pods.
      - alert: CleaveCallsFailForSpace
        expr: sum by (instance) (increase(cleave_proxy_no_space_total[10m])) > 0
        labels: {severity: critical}
        annotations:
          summary: Calls to the container runtime on {{ $labels.instance }} fail for lack of space
          description: Pods may not start there. cleave status has the runtime's message.
      - alert: CleavePodsCannotStart
        expr: group by (instance) (cleave_findings{severity="critical"}) unless max by (instance) (cleave_storage_broken) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Pods can't start on {{ $labels.instance }}
            {{- with printf "cleave_findings{instance=%q,severity='critical'}" $labels.instance | query }}: {{ first . | label "kind" }}{{ end }}
          description: kubectl cleave {{ $labels.instance }}, or cleave on the node, has the newest error and what to do.
      - alert: CleaveFilesystemErrors
        expr: group by (instance, device) (cleave_findings{severity="error", kind=~"filesystem-errors|read-only|io-errors|device-gone"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Device {{ $labels.device }} on {{ $labels.instance }} has filesystem errors, or takes no writes
          description: Other pods still start on this node. kubectl cleave {{ $labels.instance }} says which filesystem to check, and how.
      - alert: CleaveFilesystemStuck
        expr: max by (instance, role) (cleave_filesystem_stuck) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The filesystem of {{ $labels.role }} on {{ $labels.instance }} does not answer or is away
          description: >-
            {{ range printf "cleave_filesystem_stuck{instance=%q,role=%q} == 1" $labels.instance $labels.role | query -}}
            It was last at {{ .Labels.mountpoint }}. {{ end }}Nothing is deleted or evicted for it meanwhile. Look at the kernel's log and the mounts.
      - alert: CleaveInodesShort
        expr: min by (instance, device) (cleave_filesystem_inodes_free / cleave_filesystem_inodes) < 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Device {{ $labels.device }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} of its inodes left
          description: cleave du POD --inodes shows which folders have them.
      - alert: CleaveBytesOfNobody
        expr: max by (instance, device) (cleave_filesystem_unattributed_bytes / cleave_filesystem_capacity_bytes) > 0.2
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "{{ $value | humanizePercentage }} of device {{ $labels.device }} on {{ $labels.instance }} has no known owner"
          description: Evicting pods does not free this space. cleave status lists folders without an owner, cleave orphans lists leftovers of containerd.
      - alert: CleaveDeletedFilesOpen
        expr: max by (instance, device) (cleave_filesystem_open_deleted_bytes / cleave_filesystem_capacity_bytes) > 0.05
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Deleted files that are still open take {{ $value | humanizePercentage }} of device {{ $labels.device }} on {{ $labels.instance }}
          description: They come free when their container ends. cleave_container_open_deleted_bytes says whose they are, cleave du POD which processes have them.
      - alert: CleaveFiguresOld
        expr: max by (instance) (cleave_survey_age_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: cleave on {{ $labels.instance }} has not found out for {{ $value | humanizeDuration }} which containers there are
          description: containerd does not answer or a filesystem hangs; cleave status says which. Older figures than 5 min are no reason to evict.
      - alert: CleaveDecidesNothing
        expr: max by (instance) (cleave_decider_blind) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: cleave on {{ $labels.instance }} can decide nothing about the disks
          description: cleave status says what is missing. Until then only the kubelet frees space.
      - alert: CleaveEvicts
        expr: sum by (instance) (increase(cleave_evictions_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            cleave evicts pods on {{ $labels.instance }}
            {{- with printf "topk(1, increase(cleave_evictions_total{instance=%q}[15m]))" $labels.instance | query }} for {{ first . | label "reason" }}{{ end }}
          description: cleave timeline shows who went and when, cleave explain why that pod.
      - alert: CleaveHoldsPod
        expr: max by (instance, namespace, pod) (cleave_pod_hold_seconds)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: cleave keeps {{ $labels.namespace }}/{{ $labels.pod }} from starting on {{ $labels.instance }} for another {{ $value | humanizeDuration }}
          description: cleave status and the pod's events say why, and how to lift the hold.
      - alert: CleaveEvictionsFail
        expr: sum by (instance) (increase(cleave_evictions_failed_total[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: Pods on {{ $labels.instance }} that cleave evicted are still running
          description: The kubelet does not end them, or the API server refuses. cleave's log has the reason.
      - alert: CleaveDeletionsFreeTooLittle
        expr: >-
          sum by (instance) (increase(cleave_deletion_expected_bytes_total[1h])) > 2^30
          and sum by (instance) (increase(cleave_deletion_gained_bytes_total[1h]))
          < 0.5 * sum by (instance) (increase(cleave_deletion_expected_bytes_total[1h]))
        labels: {severity: warning}
        annotations:
          summary: Deletions on {{ $labels.instance }} free less than half of what they should
          description: Of {{ $value | humanize1024 }}B that were expected. cleave explain names who holds the rest, if that is known.
      - alert: CleaveAnswersUncorrected
        expr: sum by (instance, method) (increase(cleave_proxy_fallbacks_total[10m])) > 10
        labels: {severity: warning}
        annotations:
          summary: Answers of {{ $labels.method }} on {{ $labels.instance }} go through uncorrected
          description: The kubelet gets containerd's own figures, which are wrong on more than one disk. cleave status has the reasons.
      - alert: CleaveRuntimeAway
        # cleave itself fails ImageFsInfo after the kubelet has waited.
        expr: sum by (instance) (rate(cleave_proxy_calls_total{code="Unavailable", method!="ImageFsInfo"}[5m])) > 0.1 * sum by (instance) (rate(cleave_proxy_calls_total[5m]))
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Calls through cleave on {{ $labels.instance }} end with Unavailable
          description: The container runtime does not run or does not listen. cleave doctor says where it is looked for.
      - alert: CleaveKubeletSeesWrongDisks
        expr: max by (instance) (cleave_kubelet_problems > 0 or cleave_kubelet_summary_right == 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The kubelet on {{ $labels.instance }} does not see the disks as they are
          description: In mode crio it acts by what it sees. cleave status names what is wrong and what to do.
      - alert: CleaveRecordsLost
        expr: sum by (instance) (increase(cleave_records_total{result=~"dropped|failed"}[15m])) > 0
        labels: {severity: info}
        annotations:
          summary: Decisions on {{ $labels.instance }} are not recorded
          description: cleave explain and cleave timeline will lack them. The state folder's filesystem is slow or fails.
      - alert: CleaveUndone
        expr: max by (instance) (cleave_install_undone == 1 or cleave_rollout_state{state="undone"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: cleave is installed on {{ $labels.instance }}, but not at work
          description: Something has reset the kubelet or containerd, or cleave does not run. cleave doctor there says how to mend it.
      - alert: CleaveRolloutStopped
        expr: count(cleave_rollout_state{state=~"failed|stopped"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A failure keeps {{ $value }} nodes from cleave's new version or values
          description: kubectl cleave rollout has the reason, and with --resume lets the other nodes go on.
      - alert: CleaveRolloutLeavesNodes
        expr: count(cleave_rollout_state{state=~"blocked|unfit"})
        for: 30m
        labels: {severity: info}
        annotations:
          summary: cleave's roll-out leaves {{ $value }} nodes unchanged that are blocked or unfit
          description: kubectl cleave rollout names them, with the reasons. Unfit nodes can run cleave with the value proxy=false.
