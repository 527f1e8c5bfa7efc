package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/cron"
	"weir/internal/base/wait"
	"weir/internal/failure/reasoncode"
	"weir/internal/pipefile"
	"weir/internal/step"
	"weir/node/api"
	"weir/node/internal/proposal"
	"weir/node/internal/report"
	"weir/node/internal/runner"
	"weir/topology"
)

// Plan is the dry run of `weir apply`. It compares a revision, which is a new definition of a pipeline, with the version
// in the cluster. The resulting api.Plan is unrelated to package plan, and has these fields:
//
//   - Changes lists the differences.
//   - Lacks lists what the nodes are missing to run the revision.
//   - Version is the pipeline's current version number, and Next the number that the revision would get.
//   - Refused is the reason why a valid revision cannot be applied to the existing pipeline, if there is one.
//   - Unsafe is set if that reason is that records or state would not survive the edit.
//
// An invalid revision is an error.
func (a *Admin) Plan(ctx context.Context, r api.Revision) (api.Plan, error) {
	return a.planRevision(ctx, r, true)
}

// planRevision implements Plan. Only a preview forecasts what --from-start would do to a pipeline that can continue.
func (a *Admin) planRevision(ctx context.Context, r api.Revision, isPreview bool) (api.Plan, error) {
	pipelineErr, cronErr := r.Pipeline.Validate(), checkCron(r.Pipeline.Schedule)
	if err := cmp.Or(pipelineErr, cronErr); err != nil {
		return api.Plan{}, api.BadConfig.Errorf("%s", err.Error())
	}
	if len(r.Pipeline.PlanFingerprint) > topology.PlanFingerprintBytesMax {
		return api.Plan{}, api.BadConfig.Errorf("the pipeline's fingerprint has %d bytes; the limit is %d", len(r.Pipeline.PlanFingerprint), topology.PlanFingerprintBytesMax)
	}
	// A processor is an external HTTP worker that registers itself. A pipeline that uses processors runs on a single node,
	// named in PinnedNode, and is created through a different API.
	if r.Pipeline.PinnedNode != "" || r.Pipeline.HasProcessors() {
		return api.Plan{}, api.BadConfig.Errorf("only POST /action makes pipelines with processors or a home")
	}
	s := a.cfg.Consensus.State()
	if s.FeatureVersion < state.BaselineFeatureVersion { // This node has no Raft log yet, or a stored one that no leader has migrated yet.
		return api.Plan{}, proposal.NoLeaderError(a.cfg.Consensus, a.cfg.Gossip)
	}
	old, _ := s.Pipeline(r.Pipeline.Name)
	var shardNotes []string
	r.Pipeline, shardNotes = capShardCounts(s, r.Pipeline) // A role that continues with its state keeps its number of shards.
	plan := api.Plan{Pipeline: r.Pipeline.Name, Version: old.Version, Changes: diffPipelines(old, r.Pipeline), Lacks: []string{}}
	result := a.decideEdit(ctx, s, old, r, isPreview) // checks whether the stored positions and state remain valid
	if result.Rejection != nil {
		plan.Next, plan.Refused = old.Version+1, "pipeline "+old.Name+" cannot resume: "+result.Rejection.String()
		plan.Unsafe = true
		plan.NeedsFromStart = true
		return plan, nil
	}
	plan.Notes = append(result.NoteTexts(), shardNotes...)
	next, err := s.Revise(r.Pipeline) // the pipeline as it would be after the edit
	if err == nil {
		err = checkStatefulSteps(old, r.Pipeline, s.Roster)
	}
	if err != nil {
		plan.Next, plan.Refused = old.Version+1, err.Error()
		_, plan.Unsafe = errors.AsType[state.UnsafeError](err)
		plan.NeedsFromStart = reasoncode.Of(err) == reasoncode.NeedsFromStart
		return plan, nil
	}
	// Compute the differences again, because Revise may keep a role's old framing in place of the new one.
	plan.Next, plan.Changes = next.Version, diffPipelines(old, next.Pipeline)
	plan.Lacks, plan.LackCodes = a.nodeProblems(ctx, s, r, a.monitor.pollNodes(ctx, s))
	return plan, ctx.Err()
}

// checkStatefulSteps returns an error if p changes the settings of a stateful step, such as an aggregate, while nodes
// serve it. They would mix state from both versions.
func checkStatefulSteps(old state.Pipeline, p topology.Pipeline, roster []topology.Node) error {
	for _, r := range p.Roles {
		prev, _ := old.Role(r.Name)
		served := slices.ContainsFunc(roster, func(n topology.Node) bool { return n.Serves(p.Name, r.Name) || isShippedTo(n, prev) })
		// k describes the role's built-in step. k.Keeps is the noun for its state in messages, or "" if it has no state.
		k := step.KindOfRole(prev)
		switch {
		case k.Keeps == "" || prev.Settings[k.Name] == r.Settings[k.Name] || !served || old.Failed != nil:
		case pipefile.HaveCompatibleState(prev, r):
		case prev.Kind == topology.KindWhole: // A whole-input role keeps its state when its nodes stop, so stopping them would not help.
			return reasoncode.Wrap(reasoncode.NeedsFromStart,
				state.UnsafeError(fmt.Sprintf("pipeline %s: the %s of role %s cannot change while it has its %s: discard them with --from-start",
					p.Name, k.Name, r.Name, k.Keeps)))
		default:
			return state.UnsafeError(fmt.Sprintf("pipeline %s: the %s of role %s cannot change while it runs, since it would mix old and new %s: "+
				"stop its nodes, apply, and start them again", p.Name, k.Name, r.Name, k.Keeps))
		}
	}
	return nil
}

// Apply creates or changes a pipeline as the revision describes. The client has called Plan first, and r.Version is the
// version that it saw then. Apply fails if the pipeline has changed since.
func (a *Admin) Apply(ctx context.Context, r api.Revision) (api.Plan, error) {
	plan, err := a.planRevision(ctx, r, false)
	switch {
	case err != nil:
		return plan, err
	case plan.Refused != "":
		return plan, api.Conflict.Errorf("%s", plan.Refused)
	}
	if _, err := a.checkRolesLoad(ctx, r.Pipeline); err != nil {
		return plan, err
	}
	// Taps may omit the fields that no role reads. A new edge could lead to a role that needs them, so wait until the
	// records without those fields are acked.
	if err := a.drainPrunedRecords(ctx, r.Pipeline); err != nil {
		return plan, err
	}
	if err := a.checkCallsFinished(ctx, r.Pipeline.Name); err != nil {
		return plan, err
	}
	s := a.cfg.Consensus.State()
	old, _ := s.Pipeline(r.Pipeline.Name)
	r.Pipeline, _ = capShardCounts(s, r.Pipeline)
	r.Pipeline.PlanFingerprint = a.basisToStore(ctx, s, old, r)
	// Nothing needs to be proposed if both the pipeline and its fingerprint are unchanged.
	if old.Version == r.Version && plan.Version == plan.Next && (r.Pipeline.PlanFingerprint == "" || r.Pipeline.PlanFingerprint == old.PlanFingerprint) {
		return plan, nil
	}
	err = a.proposer.Propose(ctx, state.Apply(r.Pipeline, r.Version), func(s *state.State) bool {
		p, _ := s.Pipeline(r.Pipeline.Name)
		return p.Version >= plan.Next && (plan.Version < plan.Next || p.PlanFingerprint == r.Pipeline.PlanFingerprint)
	})
	isChanged := func(role topology.Role) bool {
		prev, known := old.Role(role.Name)
		return known && len(diffRole(prev, role)) > 0
	}
	// Nodes pick up changed settings and shipped roles by themselves, so check again what they are still missing. Owner is
	// empty for a long-running pipeline, as opposed to one that lasts only as long as a CLI command.
	if err == nil && (slices.ContainsFunc(r.Pipeline.Roles, isChanged) || r.Pipeline.Ships() && r.Pipeline.Owner == "") {
		plan.Lacks, plan.LackCodes = a.problemsAfterApply(ctx, r)
	}
	return plan, err
}

// checkCallsFinished returns an error if a failed pipeline still has calls in flight after convergeTimeout. If the
// pipeline resumed then, another node could repeat them.
func (a *Admin) checkCallsFinished(ctx context.Context, pipeline string) error {
	if p, _ := a.cfg.Consensus.State().Pipeline(pipeline); p.Failed == nil {
		return nil
	}
	isFinishing := func(p api.Pipeline) bool { return p.Name == pipeline && p.FinishingCalls }
	for start := time.Now(); time.Since(start) < convergeTimeout; {
		if st, err := a.Status(ctx); err != nil || !slices.ContainsFunc(st.Pipelines, isFinishing) {
			return err
		}
		if err := wait.Sleep(ctx, convergePollInterval); err != nil {
			return err
		}
	}
	return api.Unavailable.Errorf("pipeline %s has failed, and is still finishing its calls: try again", pipeline)
}

// convergeTimeout is how long Apply waits for the nodes to adopt changed settings, and convergePollInterval is how
// often it polls them meanwhile.
const convergeTimeout, convergePollInterval = 2 * time.Second, 50 * time.Millisecond

// problemsAfterApply waits until the nodes have adopted an applied revision, and returns the problems that remain. Most
// nodes adopt new settings without a restart.
func (a *Admin) problemsAfterApply(ctx context.Context, r api.Revision) ([]string, map[string]reasoncode.Code) {
	s := a.cfg.Consensus.State()
	for start := time.Now(); ; time.Sleep(convergePollInterval) {
		survey := a.monitor.pollNodes(ctx, s)
		lagging := slices.ContainsFunc(s.Roster, func(n topology.Node) bool {
			last := survey.Last[n.ID]
			// A node lags if it has not adopted the current epoch, or if a role is still waiting for its shipped files.
			awaitsFiles := slices.ContainsFunc(slices.Collect(maps.Keys(last.Idle)), func(name string) bool {
				return last.IdleCode(name) == reasoncode.AwaitingFiles
			})
			return survey.Answered[n.ID] && (last.Epoch < s.Epoch || awaitsFiles)
		})
		if !lagging || ctx.Err() != nil || time.Since(start) > convergeTimeout {
			// Read the state again, because the nodes' reports may refer to claims that were committed in the meantime.
			return a.nodeProblems(ctx, a.cfg.Consensus.State(), r, survey)
		}
	}
}

// checkCron validates the cron expression and time zone of a schedule, if it has an expression.
func checkCron(s topology.Schedule) (err error) {
	if s.Cron != "" {
		_, err = cron.Parse(s.Cron, s.Zone)
	}
	return err
}

// editChangesProgramHash reports whether the edit from prev to r will by itself change the role's program hash on the
// running nodes. Each node reports a hash of the program that it runs for each role, and a mismatch with the revision's
// hash normally means that the node has different files. It does not mean that if the node has merely yet to adopt the
// new settings.
func editChangesProgramHash(prev, r topology.Role) bool {
	k := step.KindOfRole(r)
	// A built-in step that takes its input in order, such as a window or a dedupe, emits results while the input arrives.
	// It is stored as a whole-input role, but unlike the others it adopts new settings while it runs.
	isStreamingStep := r.Assembly == topology.AssemblyOrder && k.Name != ""
	// The hash of a running tap, sink or other whole-input role does not change. Kind.IsSource is true for taps,
	// Kind.IsDestination for sinks, and both for whole-input roles.
	if prev.Settings == nil || r.Settings == nil || prev.Kind != r.Kind || (r.Kind.IsSource() || r.Kind.IsDestination()) && !isStreamingStep {
		return false
	}
	return prev.Settings[k.Name] != r.Settings[k.Name] || prev.Settings["rate"] != r.Settings["rate"]
}

// nodeProblems describes what keeps the nodes from running a revision, such as a missing tag, a different program, or a
// role that no node serves. The results become the fields Lacks and LackCodes of the plan.
func (a *Admin) nodeProblems(ctx context.Context, s *state.State, r api.Revision, survey report.Survey) (
	list []string, codes map[string]reasoncode.Code,
) {
	list, codes = []string{}, make(map[string]reasoncode.Code)
	p, reports := r.Pipeline, survey.Last
	stored, _ := s.Pipeline(p.Name)
	for _, role := range p.Roles {
		prev, _ := stored.Role(role.Name)
		sameSettings := prev.SameSettings(role)
		for _, n := range s.Roster {
			if isShippedTo(n, role) {
				if reason := startFailure(stored, p, role, n.ID, reports[n.ID]); reason != "" {
					list = append(list, fmt.Sprintf("%s: role %s does not run: %s", n.ID, role.Name, reason))
					codes[list[len(list)-1]] = reports[n.ID].IdleCode(p.Name + "/" + role.Name)
				}
				continue
			}
			if !n.Serves(p.Name, role.Name) {
				continue
			}
			if tag := role.MissingTag(n); tag != "" { // a required tag that the node is missing
				list = append(list, fmt.Sprintf("%s: role %s needs %s, which the node does not have: start it with --tag %s", n.ID, role.Name, tag, tag))
				continue
			}
			// The report has the hash of each role's program, and the reason why a role does not run (Idle).
			programs, idle := reports[n.ID].Programs, reports[n.ID].Idle[p.Name+"/"+role.Name]
			got := programs[p.Name+"/"+role.Name]
			// A built-in step takes its settings from the cluster when it starts, so the node's own file does not matter.
			if k := step.KindOfRole(role); k.Name == "" || k.UserCode {
				got = cmp.Or(got, programs[role.Name])
			} else if prev.Name == "" { // What still runs belongs to a removed pipeline.
				got = ""
			}
			switch want := r.Programs[role.Name]; {
			case got == runner.ProgramBehind: // sent in place of the hash by a node that runs outdated settings
				list = append(list, fmt.Sprintf("%s: role %s runs with the settings of an earlier version: start the node again", n.ID, role.Name))
			case got != "" && want != "" && got != want && !editChangesProgramHash(prev, role):
				list = append(list, fmt.Sprintf("%s: role %s runs a different program from this file: start the node again with it", n.ID, role.Name))
			// Some roles run on only a fixed number of nodes, so it is no problem that they are idle on the others. MayServe returns
			// nil for a node that is allowed to run the role.
			case idle != "" && sameSettings && stored.MayServe(role, n.ID) == nil:
				list = append(list, fmt.Sprintf("%s: role %s does not run: %s", n.ID, role.Name, idle))
			}
		}
	}
	list = append(list, a.fileMismatches(ctx, s, r, survey.Answered)...)
	for _, role := range report.Unserved(s, p) {
		list = append(list, fmt.Sprintf("no node serves %s yet", role))
	}
	return list, codes
}
