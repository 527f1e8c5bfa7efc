groups:
  - name: weir
    rules:
      - alert: WeirPipelineFailed
        expr: max by (pipeline) (weir_pipeline_failed) == 1
        labels: {severity: critical}
        annotations: {summary: 'Pipeline {{ $labels.pipeline }} has failed: weir status says why.'}
      - alert: WeirPipelineStands
        expr: >-
          sum by (pipeline) (weir_edge_inflight_records) > 0
          and sum by (pipeline) (rate(weir_records_total{what="acked"}[5m])) == 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: 'Records of {{ $labels.pipeline }} are in flight, and none arrives: ask weir why.'}
      - alert: WeirPipelineWaits
        expr: max by (pipeline) (weir_pipeline_state{state="waiting"}) == 1
        for: 5m
        labels: {severity: critical}
        annotations: {summary: 'Pipeline {{ $labels.pipeline }} waits: weir status says for what.'}
      - alert: WeirPipelinePaused
        expr: max by (pipeline) (weir_pipeline_state{state="paused"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations: {summary: 'Pipeline {{ $labels.pipeline }} has been paused for an hour.'}
      - alert: WeirPipelineEnds
        expr: max by (pipeline) (weir_pipeline_state{state="ending"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations: {summary: 'Pipeline {{ $labels.pipeline }} was removed an hour ago, and still has records in flight.'}
      - alert: WeirTapFallsBehind
        expr: >-
          max by (pipeline, role) (weir_tap_behind) == 1
          and sum by (pipeline, role) (delta(weir_tap_lag[10m])) >= 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: 'Tap {{ $labels.pipeline }}/{{ $labels.role }} is far behind, and does not catch up: ask weir why.'}
      - alert: WeirScheduleOverdue
        expr: >-
          time() - max by (pipeline) (weir_schedule_next_run_timestamp_seconds) > 600
          unless on (pipeline) weir_pipeline_state{state="paused"} == 1
        labels: {severity: warning}
        annotations: {summary: 'A run of {{ $labels.pipeline }} was due over 10 minutes ago, and has not begun.'}
      - alert: WeirCopyMissing
        expr: >-
          max by (pipeline, role) (weir_state_copies_wanted - weir_state_copies) > 0
          unless on (pipeline) weir_pipeline_state{state=~"finished|failed"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: 'The state of {{ $labels.pipeline }}/{{ $labels.role }} lacks a copy: start another node that serves the role.'}
      - alert: WeirRoleRefused
        expr: max by (node, pipeline, role) (weir_role_refused) == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: 'Node {{ $labels.node }} refuses role {{ $labels.pipeline }}/{{ $labels.role }}: its /readyz says why.'}
      - alert: WeirNodeSick
        expr: max by (pipeline, role, peer) (weir_peer_sick) == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: 'Node {{ $labels.peer }} is sick in role {{ $labels.pipeline }}/{{ $labels.role }}: weir status has the evidence.'}
      - alert: WeirDiskSick
        expr: max by (node, cause) (weir_disk_sick) == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: 'The disk of node {{ $labels.node }} is sick ({{ $labels.cause }}), and takes no state.'}
      - alert: WeirNoQuorum
        expr: weir_raft_has_quorum == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: '{{ $labels.instance }} hears of no leader: records flow on, but jobs and changes are refused.'}
      - alert: WeirLeaderFlaps
        expr: max(increase(weir_leader_changes_total[15m])) > 5
        labels: {severity: warning}
        annotations: {summary: 'The leader changes often: look at the network and the load of the voters.'}
      - alert: WeirNodeDead
        expr: max(weir_gossip_members{state="dead"}) > 0
        labels: {severity: warning}
        annotations: {summary: 'A node is dead: weir status names it.'}
      - alert: WeirDeadLetters
        expr: sum by (pipeline, role) (increase(weir_records_total{what="dead"}[15m])) > 0
        labels: {severity: warning}
        annotations: {summary: 'Records were given up: weir dead list {{ $labels.pipeline }}/{{ $labels.role }}'}
