package rerun

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/stablejson"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/connector/text"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/record/fieldprune"
	"weir/internal/step"
	"weir/internal/step/window"
	"weir/topology"
)

// A Fingerprint records everything that the positions, the state and the output of a pipeline depend on. Data
// directories and the cluster's Raft log (topology.Pipeline.PlanFingerprint) store it, so its JSON form may only gain fields. It
// contains digests instead of configuration values, because those may be secret.
type Fingerprint struct {
	Pipeline string                `json:"pipeline"`
	Roles    map[string]StoredRole `json:"roles"`
	// Defaults is formatversion.Defaults, unless the roles run without some of those.
	Defaults int `json:"defaults,omitempty"`
	// Columns is set if a data directory prunes CSV or Parquet. FingerprintOf leaves it nil.
	Columns *fieldprune.StoredColumns `json:"columns,omitempty"`
	// LockFiles maps each lock file of the project to a digest of its content.
	LockFiles map[string]string `json:"lock_files,omitempty"`
	// Environment replaces LockFiles if both fingerprints have it. Release 0.10.0 stored none.
	Environment map[string]string `json:"environment,omitempty"`
	// Retired lists the removed taps: those that an edit took out of the file. Their positions are lost, but their
	// lines are still in the output.
	Retired []RetiredTap `json:"retired,omitempty"`
	// LeftFiles lists the abandoned files: those that a sink wrote before an edit pointed it at another file.
	LeftFiles []AbandonedFile `json:"left_files,omitempty"`
	// LettersKeptMS is the time of the newest dead letter that existed when a cluster created the pipeline. No read history
	// covers the input of those, so a start over must keep them. A data directory has this time in weir-kept-letters.
	LettersKeptMS int64 `json:"letters_kept_ms,omitempty"`
}

// A StoredRole is the part of a Fingerprint that describes one role.
type StoredRole struct {
	Kind plan.Kind `json:"kind"`
	// Keys maps the dotted path of each configuration key that affects results to a digest of its value.
	Keys map[string]string `json:"keys,omitempty"`
	// Scripts maps each script that the role's command names to a digest of its content. In a data directory, it also
	// has the modules that were listed for a function when the run began, and the data of its package.
	Scripts map[string]string `json:"scripts,omitempty"`
	// Remembers is true for a role with a response cache.
	Remembers bool `json:"remembers,omitempty"`
	// NonIdempotent is true for a role with `idempotent: false`.
	NonIdempotent bool `json:"non_idempotent,omitempty"`
	// From lists the roles that have an edge to this one, sorted.
	From []string `json:"from,omitempty"`
	// Edges is a digest of the edges on which the IDs of the role's records depend.
	Edges string `json:"edges,omitempty"`
	// Records is the framing of the role's output: single lines, blocks of lines, or files. AnyRecords is true if the
	// role could use either lines or blocks.
	Records    string `json:"records,omitempty"`
	AnyRecords bool   `json:"any_records,omitempty"`
	// LinesFor is the reason why the role should emit single lines rather than blocks, as text for a message. The reason
	// is always that lines would arrive out of order somewhere downstream. LinesFor is "" if blocks would do no harm.
	LinesFor string `json:"lines_for,omitempty"`
	// Divides is true if the role divides each block that it receives into one record per line. A crash may then leave
	// the results for a block partly stored.
	Divides bool `json:"divides,omitempty"`
	// Splits marks content-based routing: the content of a line decides whether it reaches this role, which node gets
	// it, or which file it is written to.
	Splits bool `json:"splits,omitempty"`
	// Inserted is true for a step that was added before a sink while records were in flight (compare_inserted.go).
	Inserted bool `json:"inserted,omitempty"`

	// Keeps is the state that the role retains between runs. It is "" for a stateless role.
	Keeps Retention `json:"keeps,omitempty"`
	// AddsTotals is true if the user has accepted that each scheduled run adds totals of its own (schedule.go).
	AddsTotals bool `json:"adds_totals,omitempty"`
	// Upserts is true for a windowed aggregate over unbounded input whose rows go to an upsert table, in which a new row
	// replaces the one with the same key.
	Upserts bool `json:"upserts,omitempty"`
	// Forgets is true for a dedupe step that lacks the keys of some earlier lines, because keys expire or because those
	// lines were read before the step was added.
	Forgets bool `json:"forgets,omitempty"`
	// State is a digest of the settings that define the role's state. Unlike Keys, it ignores how values are spelled.
	State string `json:"state,omitempty"`
	// Nodes is the number of nodes over which the state is partitioned. Sharded is true if the state is stored in shards,
	// and false if it is in spool files.
	Nodes   int  `json:"nodes,omitempty"`
	Sharded bool `json:"sharded,omitempty"`

	// Inputs lists the paths, patterns or topics of a tap that stores a position. Any other input appears as a digest.
	Inputs []string `json:"inputs,omitempty"`
	// Transient is true for a tap that cannot deliver its input again.
	Transient bool `json:"transient,omitempty"`
	// Upserted lists the fields that the CSV header of "weir put" must have. Any node may receive that input.
	Upserted []text.UpsertedField `json:"upserted,omitempty"`

	// Feed is a tap's event-time description: how event time advances in its input. An aggregate over unbounded input reads
	// it from here, because the pipeline file on the aggregate's node may not contain that tap.
	Feed *window.Feed `json:"feed,omitempty"`

	// Output is a digest of a sink's destination, and Writes is how the sink treats existing output there.
	Output string    `json:"output,omitempty"`
	Writes WriteMode `json:"writes,omitempty"`
	// PerInput is true for a sink with {input}, whose tap reads each file again that lacks an output.
	PerInput bool `json:"per_input,omitempty"`
}

// A RetiredTap is a tap that read input and was then removed from the pipeline.
type RetiredTap struct {
	Role   string   `json:"role"`
	Inputs []string `json:"inputs"`
}

// An AbandonedFile is a file that a sink no longer writes. Output is the StoredRole.Output that the sink had.
type AbandonedFile struct {
	Role   string `json:"role"`
	Output string `json:"output"`
}

// Retention describes what a role with state carries over from one run to the next.
type Retention string

const (
	// RetainPeriod is for a role that emits a result at the interval set by the key `every`. It retains the input of the
	// current interval, and emits its result when the role stops.
	RetainPeriod Retention = "period"
	// RetainUntilEmitted retains the input until its result has been emitted.
	RetainUntilEmitted Retention = "pending"
	// RetainUntilFinal is like RetainUntilEmitted, but the role then rejects new lines, because an upsert table holds
	// its result.
	RetainUntilFinal Retention = "final"
	// RetainAllInput retains all input, because each result replaces the previous one in an upsert table.
	RetainAllInput Retention = "all"
	// RetainDedupeKeys retains the keys by which a dedupe drops the lines that it has already seen.
	RetainDedupeKeys Retention = "keys"
	// RetainRunningState retains the effect of each line, such as the running counts of an aggregate over unbounded input.
	RetainRunningState Retention = "counts"
)

// WriteMode describes what a sink does with the output of earlier runs.
type WriteMode string

const (
	// WriteIdempotent means that a repeated line overwrites its earlier copy, or that the sink stores nothing.
	WriteIdempotent WriteMode = ""
	// WriteAppend means that the sink adds to the existing output.
	WriteAppend WriteMode = "more"
	// WriteOwnedFile means that the sink appends to its file if the same role created it in an earlier run, and replaces
	// the file otherwise.
	WriteOwnedFile WriteMode = "own"
)

// FingerprintOf returns the fingerprint of a plan. On long-running nodes, such as those of weir start, each node may
// have different values for the ${NAME} variables. The fingerprint is then computed from the file as written, without
// those values.
func FingerprintOf(p *plan.Plan) Fingerprint {
	fingerprint := Fingerprint{Pipeline: p.File().Pipeline.Name, Roles: make(map[string]StoredRole)}
	fingerprint.Defaults = p.File().CompleteDefaultSet()
	index := p.File().Pipeline.Index()
	for name := range p.File().Roles {
		fingerprint.Roles[name] = storedRole(p, index, name)
	}
	fingerprint.LockFiles, fingerprint.Environment = shortDigests(p.File().LockFileDigests()), shortDigests(p.File().EnvironmentDigests())
	return fingerprint
}

// shortDigests shortens the values of digests in place. It returns nil if there are none.
func shortDigests(digests map[string]string) map[string]string {
	if len(digests) == 0 {
		return nil
	}
	for name, digest := range digests {
		digests[name] = shortDigest(digest)
	}
	return digests
}

// storedRole returns the fingerprint entry of one role.
func storedRole(p *plan.Plan, index *topology.Index, name string) StoredRole {
	r, t := p.File().Roles[name], p.Traits(name)
	stored := StoredRole{Kind: p.Kind(name), Keys: make(map[string]string), Records: r.Records, AnyRecords: r.AnyRecords, Keeps: retention(p, name)}
	stored.Remembers, stored.Transient = t.Remembers, t.Transient
	stored.NonIdempotent = r.NonIdempotent()
	if p.RunMode().Place == plan.LongRunning {
		stored.Scripts = shortDigests(p.File().ScriptDigests(name))
	} else {
		stored.Scripts = shortDigests(p.File().RunScriptDigests(name))
	}
	stored.LinesFor = p.OrderLossReason(name)
	stored.Divides = p.Kind(name) == plan.KindStep && r.Records == plan.Lines && slices.Contains(p.InputFramings(name), plan.Blocks)
	var location []string // paths and values of the keys that identify the role's input or output
	for _, kv := range p.File().KeyValues(name) {
		value := kv.Value
		// kv.Edit is the effect of editing the key, and kv.Written is its value before variables are expanded.
		//
		// Editing some keys, such as a database URL, makes a tap start over (ResetsPosition), which would duplicate its lines.
		// If only a variable in such a key has a new value, the tap is taken to read different input, which is no
		// duplication. These keys are therefore always stored as written.
		if p.RunMode().Place == plan.LongRunning || kv.Edit == configkey.ResetsPosition {
			value = kv.Written
		}
		switch kv.Edit {
		case configkey.TuningOnly, configkey.GroupsKeys: // such keys do not affect results, or only contain other keys
			continue
		case configkey.ChangesFormat:
			// A new format is harmless if the sink rotates its files, because it starts a new one. CSV is the exception.
			if t.Sink.Rotates && !r.Sink.CSV {
				continue
			}
		case configkey.ChangesLocation:
			value = relativePath(p, value)
			location = append(location, kv.Path, value)
		case configkey.ResetsPosition:
			location = append(location, kv.Path, value)
		}
		stored.Keys[kv.Path] = shortDigest(value)
	}
	delete(stored.Keys, "records") // Records has the effective framing, whether or not the file specifies it.
	addEdgeInfo(p, index, name, &stored)
	if p.Kind(name) == plan.KindTap {
		stored.Feed = new(p.TapFeed(name))
		if t.Tap.Unserved && r.Tap.CSV {
			stored.Upserted = p.UpsertedFields(name)
		}
	}
	switch {
	case p.Kind(name).HasState():
		stored.State = stateDigest(p, name)
		stored.Upserts = stored.Keeps == RetainRunningState && reachesUpsert(p, name)
		stored.Forgets = t.Step.Forgets
		stored.Nodes = r.Nodes
		stored.Sharded = p.Storage(name) == plan.StorageShards
	case p.Kind(name) == plan.KindTap && t.Tap.Resumes && t.Tap.Jobs == nil: // a tap with a position, other than that of jobs
		stored.Inputs = tapInputs(p, name)
		if len(stored.Inputs) == 0 {
			stored.Inputs = []string{"#" + shortDigest(location...)}
		}
	case p.Kind(name) == plan.KindSink:
		stored.Output = shortDigest(location...)
		stored.Writes, stored.PerInput = writeMode(r, t.Sink), t.Sink.PerInput
		// Content also decides where a line is stored if several nodes serve the sink, or if files are named by record ID.
		stored.Splits = stored.Splits || r.Nodes > 1 || t.Sink.NamesByID()
	}
	return stored
}

// AddScripts adds files to the Scripts of a role, if f has that role. It takes digests in the form of File.ScriptDigests.
func (f Fingerprint) AddScripts(name string, digests map[string]string) {
	role, exists := f.Roles[name]
	if !exists {
		return
	}
	if role.Scripts == nil {
		role.Scripts = make(map[string]string)
	}
	for script, digest := range digests {
		role.Scripts[script] = shortDigest(digest)
	}
	f.Roles[name] = role
}

// addEdgeInfo fills in the fields of stored that depend on the role's edges.
func addEdgeInfo(p *plan.Plan, index *topology.Index, name string, stored *StoredRole) {
	var edges []string
	for _, e := range index.In(name) {
		key, _ := index.Key(e)
		stored.From = append(stored.From, e.From)
		// A line's content picks the node if the edge routes each line by its key (OfLines). It picks the role if the edge starts
		// at a named port and is a result edge, that is, carries neither dead letters nor stderr.
		stored.Splits = stored.Splits || key.OfLines() && p.File().Roles[name].Nodes > 1 || e.Port != "" && plan.IsResultEdge(e)
		edges = append(edges, inboundEdgeText(e, key, index.LossyOf(e)))
	}
	for _, e := range index.Out(name) {
		// Of the outgoing edges, only those count that take records away from the role's other edges, instead of getting
		// copies.
		if e.Port != "" && plan.IsResultEdge(e) || p.File().Roles[name].Send == topology.SendSplit {
			edges = append(edges, e.String())
		}
	}
	slices.Sort(stored.From)
	slices.Sort(edges)
	stored.Edges = shortDigest(edges...)
}

// retention returns what a role retains between runs, or "" if it is stateless.
func retention(p *plan.Plan, name string) Retention {
	switch {
	case !p.Kind(name).HasState():
		return ""
	case p.Traits(name).Step.DropsRepeats:
		return RetainDedupeKeys
	case p.Kind(name) == plan.KindOperator: // a stateful step
		return RetainRunningState
	case !p.IsTotaling(name): // the role emits a result per period, and not one for its entire input
		return RetainPeriod
	}
	// What the role must retain depends on how a second run treats new input.
	switch p.LateInputPolicy(name) {
	case plan.RerunCumulativeResult:
		return RetainAllInput
	case plan.RerunRejectsInput:
		return RetainUntilFinal
	}
	return RetainUntilEmitted
}

// reachesUpsert reports whether the results of a role reach a sink that upserts.
func reachesUpsert(p *plan.Plan, name string) bool {
	for downstream := range p.ReachableVia(name, plan.IsResultEdge) {
		if p.Traits(downstream).Sink.Upserts {
			return true
		}
	}
	return false
}

// stateDigest returns StoredRole.State. It is "" for a program, whose input is stored verbatim and so does not depend
// on any setting.
func stateDigest(p *plan.Plan, name string) string {
	settings := p.File().Roles[name].Step
	if declared := p.File().AsWritten(name).Step; p.RunMode().Place == plan.LongRunning && declared != nil {
		settings = declared
	}
	switch {
	case settings == nil:
		return ""
	case p.Kind(name) == plan.KindOperator:
		return shortDigest(step.StateFormat(settings))
	}
	text, _ := stablejson.Marshal(settings) // cannot fail for step settings
	return shortDigest(string(text))
}

// tapInputs returns the paths, patterns and topics that a tap reads. Each is prefixed with its kind, so that a file is
// never mistaken for a topic.
func tapInputs(p *plan.Plan, name string) (inputs []string) {
	t := p.Traits(name).Tap
	if declared := p.File().AsWritten(name).Tap; p.RunMode().Place == plan.LongRunning && declared != nil {
		t = kinds.TapTraits(declared)
	}
	for _, path := range append(slices.Clip(t.Globs), t.File) {
		if path != "" {
			inputs = append(inputs, "file:"+relativePath(p, path))
		}
	}
	for _, pattern := range t.Objects {
		inputs = append(inputs, "object:"+pattern)
	}
	for _, topic := range t.Topics {
		inputs = append(inputs, "topic:"+topic)
	}
	if len(t.TopicPatterns) > 0 {
		inputs = append(inputs, "topic:*")
	}
	return inputs
}

// relativePath returns a canonical form of path that stays the same when the pipeline file's directory moves.
func relativePath(p *plan.Plan, path string) string {
	path = filepath.Clean(path)
	// Where the file's directory differs between machines, paths start with configkey.Placeholder instead.
	for _, dir := range []string{p.File().Dir, configkey.Placeholder} {
		path = strings.TrimPrefix(path, dir+"/")
	}
	return path
}

// writeMode returns how a sink treats existing output.
func writeMode(r pipefile.Role, s connector.SinkTraits) WriteMode {
	switch {
	// Stdout, the results of jobs (Results) and "discard" leave no earlier output behind. RecordName is the name template
	// of a sink that writes a file per record; without {id} in it, a repeated record overwrites the same file.
	case s.Upserts, s.Stdout, s.Results, r.Sink.Discard, s.RecordName != "" && !s.NamesByID():
		return WriteIdempotent
	case s.File != "" && !s.Rotates && !r.Sink.Append && !s.PerInput:
		return WriteOwnedFile
	}
	return WriteAppend
}

// shortDigest returns 12 hex digits of the SHA-256 hash of texts.
func shortDigest(texts ...string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", texts))
	return fmt.Sprintf("%x", sum[:6])
}

// Encode returns the fingerprint in the form of topology.Pipeline.PlanFingerprint, or "" if it exceeds that field's size limit.
func (f Fingerprint) Encode() string {
	text, _ := json.Marshal(f) // cannot fail for these field types
	if len(text) > topology.PlanFingerprintBytesMax {
		return ""
	}
	return string(text)
}

// ParseFingerprint decodes the result of Encode. It returns false for "" and for any other text that is no fingerprint.
func ParseFingerprint(text string) (f Fingerprint, ok bool) {
	err := json.Unmarshal([]byte(text), &f)
	return f, err == nil && len(f.Roles) > 0
}

// EncodedFingerprint returns the value of topology.Pipeline.PlanFingerprint for a file that runs on long-running nodes.
func EncodedFingerprint(f *pipefile.File) string {
	return FingerprintOf(plan.New(f, plan.RunMode{})).Encode()
}
