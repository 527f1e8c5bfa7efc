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
