# promtool test rules examples/monitoring/alerts_test.yaml
#
# Each test lists all alerts that fire. The series have one value a minute.
rule_files: [alerts.yaml]
tests:
  - name: all is well
    interval: 1m
    input_series:
      - {series: 'weir_pipeline_state{pipeline="p",state="waiting"}', values: '0x66 1 1 1 1'} # a restart
      - {series: 'weir_pipeline_state{pipeline="p",state="paused"}', values: '0x70'}
      - {series: 'weir_pipeline_failed{pipeline="p"}', values: '0x70'}
      - {series: 'weir_edge_inflight_records{pipeline="p"}', values: '9x70'}
      - {series: 'weir_records_total{pipeline="p",role="in",what="acked"}', values: '0+5x70'}
      - {series: 'weir_tap_behind{pipeline="p",role="in"}', values: '1x70'} # the tap catches up
      - {series: 'weir_tap_lag{pipeline="p",role="in"}', values: '9000-100x70'}
      - {series: 'weir_schedule_next_run_timestamp_seconds{pipeline="p"}', values: '60+60x70'}
      - {series: 'weir_state_copies{pipeline="p",role="sum",shard="0"}', values: '1x70'} # copies: 1
      - {series: 'weir_state_copies_wanted{pipeline="p",role="sum",shard="0"}', values: '1x70'}
      - {series: 'weir_peer_sick{node="a",pipeline="p",role="work",peer="b",cause="slow"}', values: '1x20 0x49'}
      - {series: 'weir_gossip_members{state="left"}', values: '10x70'} # ephemeral nodes
      - {series: 'weir_gossip_members{state="dead"}', values: '0x70'}
      - {series: 'weir_raft_has_quorum', values: '1x70'}
    promql_expr_test:
      - {expr: &firing 'ALERTS{alertstate="firing"} + 0', eval_time: 70m, exp_samples: []}

  - name: pipelines that do not move
    interval: 1m
    input_series:
      - {series: 'weir_pipeline_state{instance="a",pipeline="w",state="waiting"}', values: '1x70'}
      - {series: 'weir_pipeline_state{instance="b",pipeline="w",state="waiting"}', values: '1x70'}
      - {series: 'weir_pipeline_state{pipeline="p",state="paused"}', values: '1x70'}
      - {series: 'weir_schedule_next_run_timestamp_seconds{pipeline="p"}', values: '60x70'}
      - {series: 'weir_pipeline_state{pipeline="e",state="ending"}', values: '1x70'}
      - {series: 'weir_pipeline_failed{pipeline="f"}', values: '1x70'}
      - {series: 'weir_edge_inflight_records{pipeline="s"}', values: '9x70'}
      - {series: 'weir_records_total{pipeline="s",role="in",what="acked"}', values: '5x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 70m
        exp_samples:
          - {value: 1, labels: '{alertname="WeirPipelineWaits",alertstate="firing",severity="critical",pipeline="w"}'}
          - {value: 1, labels: '{alertname="WeirPipelinePaused",alertstate="firing",severity="warning",pipeline="p"}'}
          - {value: 1, labels: '{alertname="WeirPipelineEnds",alertstate="firing",severity="warning",pipeline="e"}'}
          - {value: 1, labels: '{alertname="WeirPipelineFailed",alertstate="firing",severity="critical",pipeline="f"}'}
          - {value: 1, labels: '{alertname="WeirPipelineStands",alertstate="firing",severity="critical",pipeline="s"}'}

  - name: late work, dead letters and missing copies
    interval: 1m
    input_series:
      - {series: 'weir_tap_behind{pipeline="p",role="in"}', values: '1x30'}
      - {series: 'weir_tap_lag{pipeline="p",role="in"}', values: '9000+100x30'}
      - {series: 'weir_schedule_next_run_timestamp_seconds{pipeline="p"}', values: '60x30'}
      - {series: 'weir_records_total{pipeline="p",role="work",what="dead"}', values: '0+1x30'}
      - {series: 'weir_state_copies{pipeline="p",role="sum",shard="0"}', values: '1x30'}
      - {series: 'weir_state_copies_wanted{pipeline="p",role="sum",shard="0"}', values: '2x30'}
      - {series: 'weir_state_copies{pipeline="done",role="sum",shard="0"}', values: '0x30'}
      - {series: 'weir_state_copies_wanted{pipeline="done",role="sum",shard="0"}', values: '2x30'}
      - {series: 'weir_pipeline_state{pipeline="done",state="finished"}', values: '1x30'}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="WeirTapFallsBehind",alertstate="firing",severity="warning",pipeline="p",role="in"}'}
          - {value: 1, labels: '{alertname="WeirScheduleOverdue",alertstate="firing",severity="warning",pipeline="p"}'}
          - {value: 1, labels: '{alertname="WeirDeadLetters",alertstate="firing",severity="warning",pipeline="p",role="work"}'}
          - {value: 1, labels: '{alertname="WeirCopyMissing",alertstate="firing",severity="warning",pipeline="p",role="sum"}'}

  - name: nodes in trouble
    interval: 1m
    input_series:
      - {series: 'weir_role_refused{node="a",pipeline="p",role="work"}', values: '1x10'}
      - {series: 'weir_peer_sick{node="a",pipeline="p",role="work",peer="b",cause="hung"}', values: '1x10'}
      - {series: 'weir_disk_sick{node="c",cause="full"}', values: '1x10'}
      - {series: 'weir_gossip_members{state="dead"}', values: '1x10'}
      - {series: 'weir_raft_has_quorum{instance="a"}', values: '0x10'}
      - {series: 'weir_leader_changes_total', values: '0+1x10'}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {value: 1, labels: '{alertname="WeirRoleRefused",alertstate="firing",severity="warning",node="a",pipeline="p",role="work"}'}
          - {value: 1, labels: '{alertname="WeirNodeSick",alertstate="firing",severity="warning",peer="b",pipeline="p",role="work"}'}
          - {value: 1, labels: '{alertname="WeirDiskSick",alertstate="firing",severity="critical",node="c",cause="full"}'}
          - {value: 1, labels: '{alertname="WeirNodeDead",alertstate="firing",severity="warning"}'}
          - {value: 1, labels: '{alertname="WeirNoQuorum",alertstate="firing",severity="critical",instance="a"}'}
          - {value: 1, labels: '{alertname="WeirLeaderFlaps",alertstate="firing",severity="warning"}'}
