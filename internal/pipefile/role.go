package pipefile

// This file parses the entry of one role in a pipeline file, and checks that its keys are consistent with each other.
// In the check functions, subject names the role in errors, and keyNodes has the YAML node of each key that is present.

import (
	"slices"
	"strings"
	"time"

	"weir/internal/base/shellcmd"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/http"
	"weir/internal/connector/kinds"
	"weir/internal/connector/program"
	"weir/topology"
)

// Limits of a role.
const (
	// maxNodes is the largest number of nodes of a role, which equals the largest size of a cluster.
	maxNodes = 4096
	// MaxCapacity is the largest number of records that a role processes concurrently on one node, and so the most
	// credit that it grants.
	MaxCapacity = 4096
	// maxDeadline is the longest time that one record may take without progress.
	maxDeadline = 24 * time.Hour
	// maxPeriod is the longest value of the key `every`, the time between two results. Nobody wants to wait over a week.
	maxPeriod = 7 * 24 * time.Hour
	// maxAttempts is the largest number of attempts for a record. More would block the records after it indefinitely.
	maxAttempts = 100
	// maxTakeoverDelay is the longest finite value of the key `takeover`, which says how long a tap's other nodes wait
	// before they take over the files of an unresponsive one. Users who want longer can write `never`.
	maxTakeoverDelay = time.Hour
	// MaxProcs is the largest number of processes of a role on one node: one for each record in flight.
	MaxProcs = MaxCapacity
)

// unimplementedRoleKeys are keys that are planned. They are rejected with a *configkey.NotYetError.
var unimplementedRoleKeys = []string{
	"key", "sink-grace", "append", "header",
}

// keySet declares all keys of a role, and binds them to the fields of r. The second argument of Bind is the effect of
// editing the key after the pipeline has run. TuningOnly means that no result changes, and GroupsKeys that the key only
// contains other keys, whose own effects apply.
//
// In the help texts and errors, a program that "stays" is long-running: it handles many records, and exchanges either
// lines or frames, which are records with their metadata. An "answer" is a program's or endpoint's response.
func (r *Role) keySet() configkey.Set {
	text := configkey.TextSchema
	modes := configkey.OneOf(topology.KindEach, topology.KindLine, topology.KindFrame, topology.KindWhole)
	return configkey.Set{
		"tap":  kinds.TapType().Bind(&r.Tap, configkey.GroupsKeys, "Where records come from.").Unlogged(),
		"sink": kinds.SinkType().Bind(&r.Sink, configkey.GroupsKeys, "Where records are written.").Unlogged(),
		"exec": program.ArgvType.Bind(&r.Exec, configkey.ChangesResults, "A program and its arguments, run without a shell.").Unlogged().ShippedAsText(),
		"sh":   configkey.Text.Bind(&r.Sh, configkey.ChangesResults, "A command for sh -c.").Unlogged().ShippedAsText(),
		"env": configkey.NewType(configkey.MapOf(text), readEnv).Bind(&r.Env, configkey.ChangesResults,
			"Environment variables for the role's program. A value may use ${NAME}.").Unlogged().ShippedAsText(),
		"files": configkey.NewType(configkey.TextOrListSchema, readFilePatterns).Bind(&r.Files, configkey.TuningOnly,
			"Files that are sent to other nodes with the role's program.").Unlogged(),
		"http": http.EndpointType.Bind(&r.HTTP, configkey.ChangesResults,
			"Sends each record to an HTTP endpoint, and its response downstream.").Unlogged().ShippedAsText(),

		"mode": modes.Bind(&r.Mode, configkey.ChangesResults,
			"How the program runs: once per record (each), long-running (line, frame), or once over all input (whole).").Unlogged(),
		"input": r.inputType().Bind(&r.InputPath, configkey.ChangesResults,
			"How a record arrives: on stdin (default), as the file $WEIR_INPUT, or for a function as Python's values, JSON or a library's table."),
		"every": configkey.Duration(maxPeriod).Bind(&r.Every, configkey.ChangesResults, "The period of mode: whole or of an aggregate, as in 1m."),
		"zone": configkey.NewType(text, readZone).Bind(&r.Zone, configkey.ChangesResults,
			"The time zone to which the periods of every are aligned (default: UTC)."),
		"procs": configkey.Count(MaxProcs).Bind(&r.Procs, configkey.TuningOnly,
			"How many processes a node runs concurrently (default: one for each CPU).").Unlogged(),
		"ok": configkey.NewType(configkey.ListOf(configkey.IntegerSchema(0)), readExitCodes).Bind(&r.OK, configkey.ChangesResults,
			"The exit codes that ack a record. 0 always does."),
		"deadline": configkey.Duration(maxDeadline).Bind(&r.Deadline, configkey.TuningOnly, "How long a program may show no sign of progress, as in 1m."),
		"rate": configkey.NewType(text, readRate).Bind(&r.Rate, configkey.TuningOnly,
			"The rate limit across all nodes of the role, as in 200/s, 10/m or 1000/h."),
		"batch": batchType.Bind(&r.Batch, configkey.TuningOnly, "Sends lines in batches to a long-running program or an endpoint."),

		"remember": configkey.NewType(text, readRemember).Bind(&r.Remember, configkey.TuningOnly,
			"Stores responses, so that each line costs one call: true, or a time to live such as 24h."),
		"speculate": configkey.Flag.Bind(&r.Speculate, configkey.TuningOnly,
			"An idle node may repeat work that a slow one has started. The first result is used."),
		"idempotent": configkey.NewType(configkey.Schema{"type": "boolean"}, readOptionalBool).Bind(&r.Idempotent, configkey.TuningOnly,
			"With false, a call that has succeeded is repeated only if a node or a connection was lost (default: true)."),

		"nodes": configkey.Count(maxNodes).Bind(&r.Nodes, configkey.TuningOnly, "How many nodes weir up starts for the role (default: 1).").Unlogged(),
		"copies": configkey.Count(MaxCopies).Bind(&r.Copies, configkey.TuningOnly,
			"How many nodes store the role's state: 1 or 2 (default: 2 with several nodes)."),
		"needs": configkey.NewType(configkey.TextOrListSchema, readTags).Bind(&r.Needs, configkey.TuningOnly,
			"The tags that a node must have to serve the role.").Unlogged(),
		"capacity": configkey.Count(MaxCapacity).Bind(&r.Capacity, configkey.TuningOnly, "How many records a node processes concurrently.").Unlogged(),
		"attempts": configkey.Count(maxAttempts).Bind(&r.Attempts, configkey.TuningOnly,
			"How many times a record may fail before it becomes a dead letter (default: 3)."),
		"backoff": configkey.NewType(text, readBackoff).Bind(&r.Backoff, configkey.TuningOnly,
			"The initial and maximum delay between attempts, as in 1s..10m."),
		"outage": outageType.Bind(&r.Outage, configkey.TuningOnly, "When records wait instead of using their attempts, or off."),
		"send": configkey.OneOf(topology.SendCopy, topology.SendSplit).Bind(&r.Send, configkey.ChangesRecordIDs,
			"Whether a record goes to all roles downstream or to one of them (default: copy).").Unlogged(),

		"records": configkey.OneOf("line", "block", "file", "table").Bind(&r.Records, configkey.ChangesRecordIDs,
			"What one record is: a line, many lines, a whole file, or a slice of the rows of a Parquet file.").Unlogged(),
		"rows":   connector.BindSliceRows(&r.Rows).Unlogged(),
		"origin": configkey.Flag.Bind(&r.Origin, configkey.ChangesResults, "Adds headers that identify the source of each record.").Unlogged(),
		"shared": configkey.Bool.Bind(&r.Shared, configkey.ChangesRecordIDs, "The nodes of the tap divide the same files, or each reads all.").Unlogged(),
		"takeover": configkey.NewType(text, readTakeover).Bind(&r.Takeover, configkey.TuningOnly,
			"How long the nodes of a shared tap wait for one that does not respond (default: 10s), or never.").Unlogged(),
	}.With(r.stepKeys()).With(r.mergeAndOrderKeys()).With(r.documentKeys()).With(r.callFilterKeys()).With(r.functionKeys()).
		With(r.resourceKeys())
}

func readOptionalBool(d *configkey.Decoder, n configkey.Node, key string) (*bool, error) {
	value, err := configkey.Bool.Read(d, n, key)
	return &value, err
}

// NonIdempotent reports whether the role has `idempotent: false`.
func (r Role) NonIdempotent() bool { return r.Idempotent != nil && !*r.Idempotent }

// readRole parses and validates the role called name from the mapping n. Errors about the entire role point at
// nameNode.
func readRole(d *configkey.Decoder, name string, nameNode, n configkey.Node) (Role, error) {
	var r Role
	if err := topology.CheckName(name); err != nil {
		return r, d.Errorf(nameNode, "%v", err)
	}
	subject := "role " + name
	if err := d.DecodeMapping(n, subject, r.keySet(), unimplementedRoleKeys...); err != nil {
		return r, err
	}
	keyNodes := configkey.KeyNodes(n)
	r.Unshared = keyNodes["shared"] != nil && !r.Shared
	if r.Mode == "" && r.Every > 0 && slices.ContainsFunc(shellcmd.Commands(r.Exec, r.Sh), shellcmd.Command.NeedsAllLines) {
		r.Mode = topology.KindWhole
	}
	if err := checkKeyCombination(d, subject, nameNode, keyNodes); err != nil {
		return r, err
	}
	for _, check := range []func(*configkey.Decoder, string, Role, map[string]configkey.Node) error{
		checkFunctionKeys, checkMergeAndOrderKeys, checkResourceKeys, checkDocumentKeys, checkEnvKey, checkFileKeys,
		checkKindSpecificKeys, checkRememberKey, checkBodyKey,
	} {
		if err := check(d, subject, r, keyNodes); err != nil {
			return r, err
		}
	}
	return r, nil
}

// checkKindSpecificKeys validates the keys that are allowed only with certain taps, sinks, steps or modes.
func checkKindSpecificKeys(d *configkey.Decoder, subject string, r Role, keyNodes map[string]configkey.Node) error {
	if n := keyNodes["copies"]; n != nil && r.Mode != topology.KindWhole && !r.stepTraits().Sums && !r.stepTraits().Stateful { // Sums marks an aggregate.
		return d.Errorf(n, "%s has copies, which is valid only with aggregate, dedupe or mode: whole: other roles keep no state", subject)
	}
	if r.Tap != nil {
		return checkTapKeys(d, subject, r, keyNodes)
	}
	if r.stepTraits().Window != nil {
		if n := keyNodes["every"]; n != nil {
			return d.Errorf(n, "%s has a window, whose rows are emitted when it closes: remove every", subject)
		}
		if n := keyNodes["zone"]; n != nil {
			return d.Errorf(n, "%s has a window: write zone within that, as in window: {size: 1d, time: .time, zone: Europe/Berlin}", subject)
		}
	}
	if r.stepTraits().Sums {
		// An aggregate runs as two roles, and the second, which adds up partial sums, is a whole-input role. So apply the
		// rules of that mode.
		r.Mode = topology.KindWhole
	}
	if n := keyNodes["records"]; n != nil && (r.Mode != topology.KindWhole && r.Step == nil || r.Records == "file" || r.Records == "table") {
		return d.Errorf(n, "%s has records, which is valid only with tap, or as line or block with mode: whole or a built-in step", subject)
	}
	if n := keyNodes["deadline"]; n != nil && r.Sink != nil && !r.sinkTraits().Program.IsSet() {
		return d.Errorf(n, "%s has deadline, which is valid only with exec or sh: its sink runs no program", subject)
	}
	if err := checkModeKeys(d, subject, r.Mode, keyNodes); err != nil {
		return err
	}
	return checkOutageKey(d, subject, r, keyNodes)
}

// checkModeKeys verifies that the keys of a program are allowed in its mode.
func checkModeKeys(d *configkey.Decoder, subject string, mode topology.Kind, keyNodes map[string]configkey.Node) error {
	if (mode == topology.KindLine || mode == topology.KindFrame) && keyNodes["ok"] != nil {
		return d.Errorf(keyNodes["ok"], "%s has ok, which is valid only with mode: each: a program of mode: %s keeps running, and acks by responding", subject, mode)
	}
	if keyNodes["zone"] != nil && keyNodes["every"] == nil {
		return d.Errorf(keyNodes["zone"], "%s has zone, which is valid only with every", subject)
	}
	if keyNodes["every"] != nil && mode != topology.KindWhole {
		return d.Errorf(keyNodes["every"], "%s has every, which is valid only with mode: whole", subject)
	}
	return nil
}

// primaryKeys are the keys that determine what a role does. Each role has exactly one of them.
var primaryKeys = append([]string{"exec", "sh", "function", "http", "tap", "sink", "merge"}, stepNames...)

// anyBuiltInStep stands for all of stepNames in restrictedKeys, and appears in error messages.
const anyBuiltInStep = "a built-in step"

// restrictedKeys lists the keys that are allowed only together with certain primary keys. "go" is not a key of the file,
// but names a role whose handler is a Go function.
var restrictedKeys = []struct{ keys, allowedWith []string }{
	{[]string{"procs"}, []string{"exec", "sh", "function", "go"}},
	{resourceKeyNames, []string{"exec", "sh", "function"}},
	{[]string{"ok"}, []string{"exec", "sh"}},
	{[]string{"mode", "files", "input"}, []string{"exec", "sh", "function"}},
	{[]string{"interpreter", "args", "threads"}, []string{"function"}},
	{[]string{"every"}, []string{"exec", "sh", "aggregate"}},
	{[]string{"order"}, []string{"exec", "sh", "function", "http", "sink", anyBuiltInStep}},
	{[]string{"deadline"}, []string{"exec", "sh", "function", "sink", anyBuiltInStep}},
	{[]string{"rate"}, []string{"exec", "sh", "function", "http", anyBuiltInStep}},
	{[]string{"output", "under", "overwrite", "requires", "speculate", "idempotent", "batch", "remember", "body", "accept"}, []string{"exec", "sh", "function", "http"}},
	{[]string{"attempts", "backoff"}, []string{"exec", "sh", "function", "http", "go", "sink"}},
	{[]string{"outage"}, []string{"exec", "sh", "function", "http", "sink"}},
	{[]string{"origin", "shared", "takeover", "rows"}, []string{"tap"}},
	{[]string{"send"}, []string{"exec", "sh", "function", "http", "tap", "merge", anyBuiltInStep}},
}

// httpRoleHints maps keys that only programs have to a hint that names the equivalent for an http role.
var httpRoleHints = map[string]string{
	"procs":    ": for the number of concurrent requests, write capacity, as in {http: URL, capacity: 8}",
	"deadline": ": for the time limit of a request, write {http: {url: URL, timeout: 2m}}",
}

// checkKeyCombination verifies that a role has exactly one primary key, and that its other keys are allowed with that
// one.
func checkKeyCombination(d *configkey.Decoder, subject string, nameNode configkey.Node, keyNodes map[string]configkey.Node) error {
	var present []string
	hasProgram := keyNodes["exec"] != nil || keyNodes["sh"] != nil
	for _, k := range primaryKeys {
		if keyNodes[k] != nil && (k != "merge" || !hasProgram) { // A role with a program may also have merge.
			present = append(present, k)
		}
	}
	switch len(present) {
	case 0:
		return d.Errorf(nameNode, "%s does nothing: it needs one of %s", subject, configkey.JoinOr(primaryKeys))
	case 1:
	default:
		return d.Errorf(keyNodes[present[1]], "%s has %s: it can have only one of %s", subject, strings.Join(present, " and "), configkey.JoinOr(primaryKeys))
	}
	primary := present[0]
	if err := checkStepKeys(d, subject, primary, keyNodes); err != nil {
		return err
	}
	for _, rule := range restrictedKeys {
		if slices.Contains(rule.allowedWith, primary) || slices.Contains(rule.allowedWith, anyBuiltInStep) && slices.Contains(stepNames, primary) {
			continue
		}
		for _, key := range rule.keys {
			if n := keyNodes[key]; n != nil && (key != "attempts" || primary != "tap") { // checkTapKeys validates the attempts of a tap.
				hint := ""
				if primary == "http" {
					hint = httpRoleHints[key]
				}
				return d.Errorf(n, "%s has %s, which is valid only with %s, not with %s%s", subject, key, configkey.JoinOr(rule.allowedWith), primary, hint)
			}
		}
	}
	return nil
}
