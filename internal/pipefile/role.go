package pipefile

// The section of one role. Pure but for variables of the environment.

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"weir/internal/configkey"
	"weir/internal/connector/http"
	"weir/internal/connector/kinds"
	"weir/internal/connector/program"
	"weir/topology"
)

// Limits of a role.
const (
	// nodesMax is the most nodes of a role: as many as a cluster can have.
	nodesMax = 4096
	// MaxCapacity is the most records a role works on at once: the most credit it gives.
	MaxCapacity = 4096
	// deadlineMax is the longest deadline: a day for one record.
	deadlineMax = 24 * time.Hour
	// everyMax is the longest period of a whole role: nobody wants to wait for more than a week.
	everyMax = 7 * 24 * time.Hour
	// attemptsMax is the most attempts of a record: more would hold up the records behind it for ever.
	attemptsMax = 100
	// takeoverMax is the longest takeover: who wants to wait for more than an hour writes never.
	takeoverMax = time.Hour
	// MaxProcs is the most processes of a role on a node: as many as its records.
	MaxProcs = MaxCapacity
)

// laterRoleKeys are keys of a role that are planned, and refused as not there yet.
var laterRoleKeys = []string{
	"key", "sink-grace", "append", "header",
}

// keys declares the keys of a role.
func (r *Role) keys() keys.Set {
	text := keys.TextSchema
	modes := keys.OneOf(topology.KindEach, topology.KindLine, topology.KindFrame, topology.KindWhole)
	return keys.Set{
		"tap":   kinds.TapType().Bind(&r.Tap, keys.GroupsKeys, "Where records come from."),
		"sink":  kinds.SinkType().Bind(&r.Sink, keys.GroupsKeys, "Where records end."),
		"exec":  program.ArgvType.Bind(&r.Exec, keys.ChangesResults, "A program and its arguments, run without a shell."),
		"sh":    keys.Text.Bind(&r.Sh, keys.ChangesResults, "A command for sh -c."),
		"env":   keys.NewType(keys.MapOf(text), readEnv).Bind(&r.Env, keys.ChangesResults, "Environment variables for the role's program. A value may use ${NAME}."),
		"files": keys.NewType(keys.TextOrListSchema, readFiles).Bind(&r.Files, keys.TuningOnly, "Files that travel to other nodes with the role's program."),
		"http":  http.EndpointType.Bind(&r.HTTP, keys.ChangesResults, "Sends each record to an HTTP endpoint, and its response downstream."),

		"mode":     modes.Bind(&r.Mode, keys.ChangesResults, "How the program runs: for each record, staying for lines or frames, or once over all."),
		"every":    keys.Duration(everyMax).Bind(&r.Every, keys.ChangesResults, "The period of mode: whole or of an aggregate, as in 1m."),
		"zone":     keys.NewType(text, readZone).Bind(&r.Zone, keys.ChangesResults, "The time zone by whose clock the periods of every begin (default: UTC)."),
		"procs":    keys.Count(MaxProcs).Bind(&r.Procs, keys.TuningOnly, "How many processes a node runs at once (default: one for each CPU)."),
		"ok":       keys.NewType(keys.ListOf(keys.IntegerSchema(0)), readCodes).Bind(&r.OK, keys.ChangesResults, "The exit codes that ack a record. 0 always does."),
		"deadline": keys.Duration(deadlineMax).Bind(&r.Deadline, keys.TuningOnly, "How long a program may show no sign of progress, as in 1m."),
		"rate":     keys.NewType(text, readRate).Bind(&r.Rate, keys.TuningOnly, "The most that all nodes of the role take together, as in 200/s, 10/m or 1000/h."),
		"batch":    batchType.Bind(&r.Batch, keys.TuningOnly, "How many lines a program that stays, or an endpoint, gets at once."),

		"remember":  keys.NewType(text, readRemember).Bind(&r.Remember, keys.TuningOnly, "Stores each answer, and asks once for each line: true, or when answers expire, as in 24h."),
		"speculate": keys.Flag.Bind(&r.Speculate, keys.TuningOnly, "An idle node may repeat work that a slow one has begun. The first result counts."),

		"nodes":    keys.Count(nodesMax).Bind(&r.Nodes, keys.TuningOnly, "How many nodes weir up starts for the role (default: 1)."),
		"copies":   keys.Count(MaxCopies).Bind(&r.Copies, keys.TuningOnly, "How many nodes have the role's state: 1 or 2 (default: 2 with several nodes)."),
		"needs":    keys.NewType(keys.TextOrListSchema, readTags).Bind(&r.Needs, keys.TuningOnly, "The tags that a node must have to serve the role."),
		"capacity": keys.Count(MaxCapacity).Bind(&r.Capacity, keys.TuningOnly, "How many records a node works on at once."),
		"attempts": keys.Count(attemptsMax).Bind(&r.Attempts, keys.TuningOnly, "How often a record may fail before it is a dead letter (default: 3)."),
		"backoff":  keys.NewType(text, readBackoff).Bind(&r.Backoff, keys.TuningOnly, "The first pause between two attempts and the longest, as in 1s..10m."),
		"send":     keys.OneOf(topology.SendCopy, topology.SendSplit).Bind(&r.Send, keys.ChangesRecordIDs, "Whether a record goes to all roles downstream or to one of them (default: copy)."),

		"records":  keys.OneOf("line", "block", "file").Bind(&r.Records, keys.ChangesRecordIDs, "What one record is: a line, many lines or a whole file."),
		"origin":   keys.Flag.Bind(&r.Origin, keys.ChangesResults, "Each record of the tap has headers that say where it comes from."),
		"shared":   keys.Flag.Bind(&r.Shared, keys.ChangesRecordIDs, "All nodes of the tap see the same files, and divide them."),
		"takeover": keys.NewType(text, readTakeover).Bind(&r.Takeover, keys.TuningOnly, "How long the nodes of a shared tap wait for one that does not answer (default: 10s), or never."),
	}.With(r.stepKeys()).With(r.gatherKeys()).With(r.documentKeys())
}

// readRole reads the role name; at is the place of the name.
func readRole(d *keys.Decoder, name string, at, n keys.Node) (Role, error) {
	var r Role
	if err := topology.CheckName(name); err != nil {
		return r, d.Errorf(at, "%v", err)
	}
	what := "role " + name
	if err := d.DecodeMapping(n, what, r.keys(), laterRoleKeys...); err != nil {
		return r, err
	}
	seen := keys.KeyNodes(n)
	return r, cmp.Or(fits(d, what, at, seen), fitsGather(d, what, r, seen), fitsDocument(d, what, r, seen), fitsEnv(d, what, r, seen),
		fitsKind(d, what, r, seen), fitsRemember(d, what, r, seen))
}

// fitsKind checks the keys that go only with some taps, sinks or modes.
func fitsKind(d *keys.Decoder, what string, r Role, seen map[string]keys.Node) error {
	if n := seen["copies"]; n != nil && r.Mode != topology.KindWhole && !r.step().Sums && !r.step().Stateful {
		return d.Errorf(n, "%s has copies, which goes with aggregate, dedupe or mode: whole: other roles keep no state", what)
	}
	if r.Tap != nil {
		return fitsTap(d, what, r, seen)
	}
	if r.step().Window != nil {
		if n := seen["every"]; n != nil {
			return d.Errorf(n, "%s has a window, whose rows come when it closes: remove every", what)
		}
		if n := seen["zone"]; n != nil {
			return d.Errorf(n, "%s has a window: write zone within that, as in window: {size: 1d, time: .time, zone: Europe/Berlin}", what)
		}
	}
	if r.step().Sums {
		r.Mode = topology.KindWhole // as its total
	}
	if n := seen["records"]; n != nil && (r.Mode != topology.KindWhole && r.Step == nil || r.Records == "file") {
		return d.Errorf(n, "%s has records, which goes with tap, or as line or block with mode: whole or a built-in step", what)
	}
	if n := seen["deadline"]; n != nil && r.Sink != nil && !r.sink().Program.IsSet() {
		return d.Errorf(n, "%s has deadline, which goes with exec or sh: its sink runs no program", what)
	}
	return fitsMode(d, what, r.Mode, seen)
}

// fitsMode checks that the keys of a program go with its mode.
func fitsMode(d *keys.Decoder, what string, mode topology.Kind, seen map[string]keys.Node) error {
	if (mode == topology.KindLine || mode == topology.KindFrame) && seen["ok"] != nil {
		return d.Errorf(seen["ok"], "%s has ok, which goes with mode: each: a program of mode: %s stays, and acks by its answers", what, mode)
	}
	if seen["zone"] != nil && seen["every"] == nil {
		return d.Errorf(seen["zone"], "%s has zone, which goes with every", what)
	}
	if seen["every"] != nil && mode != topology.KindWhole {
		return d.Errorf(seen["every"], "%s has every, which goes with mode: whole", what)
	}
	return nil
}

// doers are the keys that say what a role is. A role has exactly one of them.
var doers = append([]string{"exec", "sh", "http", "tap", "sink", "merge"}, stepKinds...)

// builtIn stands for all of stepKinds in goesWith.
const builtIn = "a built-in step"

// goesWith lists the keys that only some doers can have.
var goesWith = []struct{ keys, doers []string }{
	{[]string{"procs"}, []string{"exec", "sh", "go"}},
	{[]string{"ok", "mode", "files"}, []string{"exec", "sh"}},
	{[]string{"every"}, []string{"exec", "sh", "aggregate"}},
	{[]string{"order"}, []string{"exec", "sh", "http", "sink", builtIn}},
	{[]string{"deadline"}, []string{"exec", "sh", "sink", builtIn}},
	{[]string{"rate"}, []string{"exec", "sh", "http", builtIn}},
	{[]string{"output", "under", "requires", "speculate", "batch", "remember"}, []string{"exec", "sh", "http"}},
	{[]string{"attempts", "backoff"}, []string{"exec", "sh", "http", "go", "sink"}},
	{[]string{"origin", "shared", "takeover"}, []string{"tap"}},
	{[]string{"send"}, []string{"exec", "sh", "http", "tap", "merge", builtIn}},
}

// endpointEquivalents says what an http role writes instead of a key that only programs have.
var endpointEquivalents = map[string]string{
	"procs":    ": for the number of concurrent requests, write capacity, as in {http: URL, capacity: 8}",
	"deadline": ": for the time limit of a request, write {http: {url: URL, timeout: 2m}}",
}

// fits checks that the keys of a role go together.
func fits(d *keys.Decoder, what string, at keys.Node, seen map[string]keys.Node) error {
	var does []string
	runs := seen["exec"] != nil || seen["sh"] != nil
	for _, k := range doers {
		if seen[k] != nil && (k != "merge" || !runs) { // a program may merge itself
			does = append(does, k)
		}
	}
	switch len(does) {
	case 0:
		return d.Errorf(at, "%s does nothing: it needs one of %s", what, keys.JoinOr(doers))
	case 1:
	default:
		return d.Errorf(seen[does[1]], "%s has %s: it can have only one of %s", what, strings.Join(does, " and "), keys.JoinOr(doers))
	}
	doer := does[0]
	if err := fitsStep(d, what, doer, seen); err != nil {
		return err
	}
	for _, only := range goesWith {
		if slices.Contains(only.doers, doer) || slices.Contains(only.doers, builtIn) && slices.Contains(stepKinds, doer) {
			continue
		}
		for _, key := range only.keys {
			if n := seen[key]; n != nil && (key != "attempts" || doer != "tap") { // see fitsTap
				hint := ""
				if doer == "http" {
					hint = endpointEquivalents[key]
				}
				return d.Errorf(n, "%s has %s, which goes with %s, not with %s%s", what, key, keys.JoinOr(only.doers), doer, hint)
			}
		}
	}
	return nil
}
