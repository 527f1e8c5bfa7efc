package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/cron"
	"weir/internal/jobs"
	"weir/internal/pipefile"
	"weir/internal/proposal"
	"weir/internal/step"
	"weir/node/api"
	"weir/node/orchestrator"
	"weir/node/report"
	"weir/node/runner"
	"weir/stream"
	"weir/topology"
)

// Plan says what a revision of a pipeline would change, and what nodes lack for it.
func (a *Admin) Plan(ctx context.Context, r api.Revision) (api.Plan, error) {
	if err := cmp.Or(r.Pipeline.Validate(), checkCron(r.Pipeline.Schedule)); err != nil {
		return api.Plan{}, api.BadConfig.Errorf("%s", err.Error())
	}
	if len(r.Pipeline.Basis) > topology.BasisBytesMax {
		return api.Plan{}, api.BadConfig.Errorf("the basis has %d bytes, it can have %d", len(r.Pipeline.Basis), topology.BasisBytesMax)
	}
	if r.Pipeline.Home != "" || r.Pipeline.HasProcessors() {
		return api.Plan{}, api.BadConfig.Errorf("only POST /action makes pipelines with processors or a home")
	}
	s := a.cfg.Consensus.State()
	if s.LogID == 0 {
		return api.Plan{}, proposal.NoLeaderError(a.cfg.Consensus, a.cfg.Gossip)
	}
	if err := checkRemember(r.Pipeline, s, a.cfg.Gossip.Members()); err != nil {
		return api.Plan{}, err
	}
	old, _ := s.Pipeline(r.Pipeline.Name)
	var kept []string
	r.Pipeline, kept = keepShards(s, r.Pipeline)
	plan := api.Plan{Pipeline: r.Pipeline.Name, Version: old.Version, Changes: changes(old, r.Pipeline), Lacks: []string{}}
	v, _ := verdict(s, old, r.Pipeline)
	if v.Refusal != "" {
		plan.Next, plan.Refused = old.Version+1, "pipeline "+old.Name+" cannot go on: "+v.Refusal
		plan.Unsafe = true
		plan.NeedsFromStart = true
		return plan, nil
	}
	plan.Notes = append(v.Notes, kept...)
	next, err := s.Revise(r.Pipeline)
	if err == nil && orchestrator.NewFeature(r.Pipeline) != "" {
		err = orchestrator.CheckRelease(r.Pipeline, s, a.cfg.Gossip.Members())
	}
	if err = cmp.Or(err, s.CheckRules(r.Pipeline), keepsState(old, r.Pipeline, s.Roster)); err != nil {
		plan.Next, plan.Refused = old.Version+1, err.Error()
		_, plan.Unsafe = errors.AsType[state.UnsafeError](err)
		plan.NeedsFromStart = strings.Contains(plan.Refused, "--from-start")
		return plan, nil
	}
	plan.Next, plan.Changes = next.Version, changes(old, next.Pipeline) // a tap may keep its records
	plan.Lacks = append(plan.Lacks, a.lacks(ctx, s, r, a.monitor.survey(ctx, s))...)
	return plan, ctx.Err()
}

// keepsState returns an error if p changes a step with state that nodes serve. They would mix the state of both versions.
func keepsState(old consensus.Pipeline, p topology.Pipeline, roster []topology.Node) error {
	for _, r := range p.Roles {
		was, _ := old.Role(r.Name)
		served := slices.ContainsFunc(roster, func(n topology.Node) bool { return n.Serves(p.Name, r.Name) || receives(n, was) })
		k := step.KindOfRole(was)
		switch {
		case k.Keeps == "" || was.Settings[k.Name] == r.Settings[k.Name] || !served || old.Failed != nil:
		case pipefile.HaveCompatibleState(was, r):
		case was.Kind == topology.KindWhole: // It keeps its state when its nodes stop.
			return state.UnsafeError(fmt.Sprintf("pipeline %s: the %s of role %s cannot change while it has its %s: give them up with --from-start",
				p.Name, k.Name, r.Name, k.Keeps))
		default:
			return state.UnsafeError(fmt.Sprintf("pipeline %s: the %s of role %s cannot change while it runs, since it would mix old and new %s: "+
				"stop its nodes, apply, and start them again", p.Name, k.Name, r.Name, k.Keeps))
		}
	}
	return nil
}

// kindOf names the kind of a role. A built-in step has that of a role in Go, and a setting that says what it does.
func kindOf(r topology.Role) string {
	if k := step.KindOfRole(r); k.Name != "" && !k.UserCode {
		return k.Name
	}
	return string(r.Kind)
}

// Apply changes a pipeline as the revision says. It is refused if the pipeline has changed since the plan.
func (a *Admin) Apply(ctx context.Context, r api.Revision) (api.Plan, error) {
	plan, err := a.Plan(ctx, r)
	switch {
	case err != nil:
		return plan, err
	case plan.Refused != "":
		return plan, api.Conflict.Errorf("%s", plan.Refused)
	}
	if err := a.awaitWholeLines(ctx, r.Pipeline); err != nil {
		return plan, err
	}
	s := a.cfg.Consensus.State()
	old, _ := s.Pipeline(r.Pipeline.Name)
	r.Pipeline, _ = keepShards(s, r.Pipeline)
	_, r.Pipeline.Basis = verdict(s, old, r.Pipeline)
	if old.Version == r.Version && plan.Version == plan.Next && (r.Pipeline.Basis == "" || r.Pipeline.Basis == old.Basis) {
		return plan, nil
	}
	err = a.proposer.Propose(ctx, consensus.Apply(r.Pipeline, r.Version), func(s *consensus.State) bool {
		p, _ := s.Pipeline(r.Pipeline.Name)
		return p.Version >= plan.Next && (plan.Version < plan.Next || p.Basis == r.Pipeline.Basis)
	})
	ofRole := func(change string) bool { return strings.HasPrefix(change, "~ role") }
	if err == nil && (plan.Version > 0 && slices.ContainsFunc(plan.Changes, ofRole) || r.Pipeline.Ships() && r.Pipeline.Owner == "") {
		plan.Lacks = append([]string{}, a.lacksAfter(ctx, r)...)
	}
	return plan, err
}

// followWait is how long Apply waits for the nodes to follow a change of settings, and followEvery how often it asks them.
const followWait, followEvery = 2 * time.Second, 50 * time.Millisecond

// lacksAfter lists what nodes lack once they have followed a revision. Most of them take new settings by themselves.
func (a *Admin) lacksAfter(ctx context.Context, r api.Revision) []string {
	s := a.cfg.Consensus.State()
	for began := time.Now(); ; time.Sleep(followEvery) {
		v := a.monitor.survey(ctx, s)
		behind := slices.ContainsFunc(s.Roster, func(n topology.Node) bool {
			last := v.Last[n.ID]
			return v.Answered[n.ID] && (last.Epoch < s.Epoch || slices.Contains(slices.Collect(maps.Values(last.Idle)), report.Arriving))
		})
		if !behind || ctx.Err() != nil || time.Since(began) > followWait {
			return a.lacks(ctx, a.cfg.Consensus.State(), r, v) // it has the claims that the reports speak of
		}
	}
}

// changes lists the differences from old to p: + is new, - is gone, ~ has changed.
func changes(old consensus.Pipeline, p topology.Pipeline) []string {
	list := []string{}
	add := func(format string, args ...any) { list = append(list, fmt.Sprintf(format, args...)) }
	for _, r := range p.Roles {
		was, known := old.Role(r.Name)
		if !known {
			add("+ role %s (%s)", r.Name, kindOf(r))
			continue
		}
		for _, field := range []struct{ name, from, to string }{
			{"kind", kindOf(was), kindOf(r)},
			{"records", cmp.Or(was.Records, "default"), cmp.Or(r.Records, "default")},
			{"send", string(cmp.Or(was.Send, topology.SendCopy)), string(cmp.Or(r.Send, topology.SendCopy))},
			{"gathers", cmp.Or(string(was.Gather), "nothing"), cmp.Or(string(r.Gather), "nothing")},
			{"needs", cmp.Or(strings.Join(was.Needs, " "), "nothing"), cmp.Or(strings.Join(r.Needs, " "), "nothing")},
			{"nodes", strconv.Itoa(was.Nodes), strconv.Itoa(r.Nodes)},
			{"command", cmp.Or(was.Sh, "none"), cmp.Or(r.Sh, "none")},
			{"shared", strconv.FormatBool(was.Shared), strconv.FormatBool(r.Shared)},
			{"origin", strconv.FormatBool(was.Origin), strconv.FormatBool(r.Origin)},
			{"csv", strconv.FormatBool(was.CSV), strconv.FormatBool(r.CSV)},
			{"takeover", takeover(was.Takeover), takeover(r.Takeover)},
		} {
			if field.from != field.to {
				add("~ role %s: %s %s -> %s", r.Name, field.name, field.from, field.to)
			}
		}
		list = append(list, settingChanges(was, r)...)
		if change := shippedChange(was, r); change != "" {
			add("~ role %s: %s", r.Name, change)
		}
	}
	list = append(list, edgeChanges(old.Index(), old.Graph, p)...)
	for _, r := range old.Roles {
		if _, stays := p.Role(r.Name); !stays {
			add("- role %s", r.Name)
		}
	}
	if waiting := jobs.BacklogLen(old); waiting > 0 && jobs.HasJobTap(old.Pipeline) && !jobs.HasJobTap(p) {
		add("- waiting jobs (%d): they do not start until the pipeline has a tap: jobs again", waiting)
	}
	list = append(list, reordered(old.Pipeline, p)...)
	if old.Version > 0 && old.RecordMax != p.RecordMax {
		add("~ record-max: %d -> %d bytes", cmp.Or(old.RecordMax, stream.RecordBytesMax), cmp.Or(p.RecordMax, stream.RecordBytesMax))
	}
	if old.Version > 0 && old.Bundle != p.Bundle {
		add("~ shipped files: %s -> %s", shortHash(old.Bundle), shortHash(p.Bundle))
	}
	if old.Schedule != p.Schedule {
		add("~ schedule: %s -> %s", scheduleText(old.Schedule), scheduleText(p.Schedule))
	}
	if old.Failed != nil {
		add("~ it failed, and starts again: %s", old.Failed.Reason)
	}
	return list
}

func checkCron(s topology.Schedule) (err error) {
	if s.Cron != "" {
		_, err = cron.Parse(s.Cron, s.Zone)
	}
	return err
}

func scheduleText(s topology.Schedule) string {
	return cmp.Or(strings.Join(strings.Fields(fmt.Sprintf("%s %s %.200s", s.Cron, s.Zone, s.Document)), " "), "none")
}

// settingChanges lists the settings of a role that differ.
func settingChanges(was, r topology.Role) (list []string) {
	value := func(r topology.Role, key string) string {
		if r.Settings == nil {
			return "not stored"
		}
		return cmp.Or(r.Settings[key], "default")
	}
	for _, key := range union(slices.Collect(maps.Keys(was.Settings)), slices.Collect(maps.Keys(r.Settings))) {
		if from, to := value(was, key), value(r, key); from != to {
			list = append(list, fmt.Sprintf("~ role %s: %s %s -> %s", r.Name, key, from, to))
		}
	}
	return list
}

// edgeChanges lists the edges that are new, changed or gone.
func edgeChanges(old *topology.Index, graph topology.Graph, p topology.Pipeline) (list []string) {
	add := func(format string, args ...any) { list = append(list, fmt.Sprintf(format, args...)) }
	next := p.Index()
	for _, e := range p.Graph.Edges {
		was, _ := old.Key(e)
		key, _ := next.Key(e)
		switch {
		case old.Has(e) && key != was:
			add("~ edge %s: by %s -> %s", e, cmp.Or(was.String(), "any"), cmp.Or(key.String(), "any"))
		case old.Has(e) && next.LossyOf(e) != old.LossyOf(e):
			add("~ edge %s: lossy %s -> %s", e, cmp.Or(old.LossyOf(e), "no"), cmp.Or(next.LossyOf(e), "no"))
		case old.Has(e):
		case next.LossyOf(e) != "":
			add("+ edge %s, lossy %s", e, next.LossyOf(e))
		case key != topology.Key{}:
			add("+ edge %s by %s", e, key)
		default:
			add("+ edge %s", e)
		}
		if from, to := old.CompressOf(e), next.CompressOf(e); from != to {
			add("~ edge %s: compress %s -> %s", e, cmp.Or(from, topology.CompressAuto), cmp.Or(to, topology.CompressAuto))
		}
	}
	for _, e := range graph.Edges {
		if !next.Has(e) {
			add("- edge %s", e)
		}
	}
	return list
}

// reordered lists the roles whose branches to a merge or an order stay, but in another order.
func reordered(old, p topology.Pipeline) (list []string) {
	trails, before, after := p.AllTrails(), old.Index(), p.Index()
	for _, r := range p.Roles {
		branches := func(x *topology.Index) (to []string) {
			for _, e := range x.Out(r.Name) {
				if trails[e].Way > 0 && before.Has(e) {
					to = append(to, e.To)
				}
			}
			return to
		}
		if was, is := branches(before), branches(after); !slices.Equal(was, is) {
			list = append(list, fmt.Sprintf("~ role %s: branches %s -> %s", r.Name, strings.Join(was, ", "), strings.Join(is, ", ")))
		}
	}
	return list
}

// takeover writes a takeover as a pipeline file does.
func takeover(t time.Duration) string {
	switch t {
	case 0:
		return "default"
	case topology.TakeoverNever:
		return "never"
	}
	return t.String()
}

// applyChangesProgram reports whether running nodes get another hash of a role's program from its new settings alone. Then the present
// hash says nothing about their files. Roles of mode: whole take no settings while they run, unless they are live windows or dedupes.
func applyChangesProgram(was, r topology.Role) bool {
	k := step.KindOfRole(r)
	live := r.Gather == topology.GatherOrder && k.Name != ""
	if was.Settings == nil || r.Settings == nil || was.Kind != r.Kind || (r.Kind.Reads() || r.Kind.Ends()) && !live {
		return false
	}
	return was.Settings[k.Name] != r.Settings[k.Name] || was.Settings["rate"] != r.Settings["rate"]
}

// lacks lists what nodes lack for the revision.
func (a *Admin) lacks(ctx context.Context, s *consensus.State, r api.Revision, v report.Survey) (list []string) {
	p, all := r.Pipeline, v.Last
	stored, _ := s.Pipeline(p.Name)
	for _, role := range p.Roles {
		was, _ := stored.Role(role.Name)
		same := was.SameSettings(role)
		for _, n := range s.Roster {
			if receives(n, role) {
				if why := cannotStart(stored, p, role, n.ID, all[n.ID]); why != "" {
					list = append(list, fmt.Sprintf("%s: role %s does not run: %s", n.ID, role.Name, why))
				}
				continue
			}
			if !n.Serves(p.Name, role.Name) {
				continue
			}
			if tag := role.Lacks(n); tag != "" {
				list = append(list, fmt.Sprintf("%s: role %s needs %s, which the node has not: start it with --tag %s", n.ID, role.Name, tag, tag))
				continue
			}
			programs, idle := all[n.ID].Programs, all[n.ID].Idle[p.Name+"/"+role.Name]
			runs := cmp.Or(programs[p.Name+"/"+role.Name], programs[role.Name])
			switch want := r.Programs[role.Name]; {
			case runs == runner.ProgramBehind:
				list = append(list, fmt.Sprintf("%s: role %s runs with the settings of an earlier version: start the node again", n.ID, role.Name))
			case runs != "" && want != "" && runs != want && !applyChangesProgram(was, role):
				list = append(list, fmt.Sprintf("%s: role %s runs another program than this file: start the node again with it", n.ID, role.Name))
			case idle != "" && same && stored.MayServe(role, n.ID) == nil: // a standby lacks nothing
				list = append(list, fmt.Sprintf("%s: role %s does not run: %s", n.ID, role.Name, idle))
			}
		}
	}
	list = append(list, a.otherFiles(ctx, s, r, v.Answered)...)
	for _, role := range report.Unserved(s, p) {
		list = append(list, fmt.Sprintf("no node serves %s yet", role))
	}
	return list
}
