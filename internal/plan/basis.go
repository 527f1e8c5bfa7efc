package plan

// What a pipeline stores of its plan, so that a later plan can be compared with it.

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/step"
	"weir/internal/step/window"
	"weir/topology"
)

// Fingerprint is all that the positions, the state and the output of a pipeline depend on. Data directories and the cluster's log store it,
// so its JSON may only gain fields. It has digests in place of values, since those may be secret.
type Fingerprint struct {
	Pipeline string                `json:"pipeline"`
	Roles    map[string]StoredRole `json:"roles"`
	// Retired has the inputs of taps that an edit has removed. Their positions are gone, and their lines are still in the output.
	Retired []RetiredTap `json:"retired,omitempty"`
	// LeftFiles has the files that sinks have written before an edit gave them another.
	LeftFiles []AbandonedFile `json:"left_files,omitempty"`
}

// StoredRole is the part of a Basis for one role.
type StoredRole struct {
	Kind Kind `json:"kind"`
	// Keys has a digest of each key on which a result depends, by its path.
	Keys map[string]string `json:"keys,omitempty"`
	// From has the roles with an edge to this one, sorted.
	From []string `json:"from,omitempty"`
	// Edges is a digest of those edges on which the IDs of its records depend.
	Edges string `json:"edges,omitempty"`
	// Records is how it cuts its output, and AnyRecords says that another cut would do as well.
	Records    string `json:"records,omitempty"`
	AnyRecords bool   `json:"any_records,omitempty"`
	// LinesFor says why blocks of the role would lose an order; "": they would not.
	LinesFor string `json:"lines_for,omitempty"`
	// Divides says that it emits a record for each line of a block, so a crash may leave its result half stored.
	Divides bool `json:"divides,omitempty"`
	// Splits says that the content of a line decides whether it comes to this role, to which node of it, or into which file.
	Splits bool `json:"splits,omitempty"`

	Keeps Retention `json:"keeps,omitempty"`
	// Upserts says that it is a live window whose rows go to an upsert table.
	Upserts bool `json:"upserts,omitempty"`
	// Forgets says that it lacks the keys of some earlier lines, since they expire or came before the role did.
	Forgets bool `json:"forgets,omitempty"`
	// State is a digest of the settings that define its state. Unlike Keys, it does not depend on how they are spelled.
	State string `json:"state,omitempty"`
	// Nodes is how many nodes divide its state, and Sharded says that they have it in shards and not in spool files.
	Nodes   int  `json:"nodes,omitempty"`
	Sharded bool `json:"sharded,omitempty"`

	// Inputs are the paths, patterns or topics of a tap that keeps a position. Any other input is named by a digest.
	Inputs []string `json:"inputs,omitempty"`

	// Feed is what a live window must know of a tap, since its node may have a file without that tap.
	Feed *window.Feed `json:"feed,omitempty"`

	// Output is a digest of where a sink writes, and Writes says what it does with what is there.
	Output string    `json:"output,omitempty"`
	Writes WriteMode `json:"writes,omitempty"`
}

// A RetiredTap is a tap that has read input, and is no longer in the pipeline.
type RetiredTap struct {
	Role   string   `json:"role"`
	Inputs []string `json:"inputs"`
}

// A AbandonedFile is the Output that a sink had.
type AbandonedFile struct {
	Role   string `json:"role"`
	Output string `json:"output"`
}

// Retention is what a role with state carries from run to run.
type Retention string

const (
	RetainPeriod       Retention = "period"  // It keeps the input of the present period of every, and emits that when it stops.
	RetainUntilEmitted Retention = "pending" // It keeps its input until it has emitted the result.
	RetainUntilFinal   Retention = "final"   // It is like RetainUntilEmitted, and then refuses new lines, since an upsert table has its result.
	RetainAllInput     Retention = "all"     // It keeps all input, since each result replaces the last one in an upsert table.
	RetainDedupeKeys   Retention = "keys"    // It keeps the keys by which it drops lines that it has seen.
	RetainRunningState Retention = "counts"  // It keeps the effect of each line, as a live window does.
)

// WriteMode is what a sink does with the output of earlier runs.
type WriteMode string

const (
	// WriteIdempotent says that a line which comes again replaces itself, or that nothing is kept.
	WriteIdempotent WriteMode = ""
	// WriteAppend says that the sink adds to what is there.
	WriteAppend WriteMode = "more"
	// WriteOwnedFile says that the sink adds to a file which its role has begun, and replaces any other.
	WriteOwnedFile WriteMode = "own"
)

// Fingerprint returns what the progress of the pipeline depends on. The nodes of a standing cluster may each have other values for the
// variables, so for these it is made of the file as written.
func (p *Plan) Fingerprint() Fingerprint {
	b := Fingerprint{Pipeline: p.file.Pipeline.Name, Roles: make(map[string]StoredRole, len(p.names))}
	for _, name := range p.names {
		b.Roles[name] = p.roleBasis(name)
	}
	return b
}

func (p *Plan) roleBasis(name string) StoredRole {
	r := p.of(name)
	b := StoredRole{Kind: r.kind, Keys: make(map[string]string), Records: r.Records, AnyRecords: r.AnyRecords, Keeps: p.keeps(name)}
	b.LinesFor = p.linesFor(name)
	b.Divides = r.kind == KindStep && r.Records == Lines && slices.Contains(p.gets(name), Blocks)
	var place []string
	for _, use := range p.file.KeyValues(name) {
		value := use.Value
		if p.way.Place == LongRunning || use.Edit == configkey.ResetsPosition { // Another value of a variable names other input.
			value = use.Written
		}
		switch use.Edit {
		case configkey.TuningOnly, configkey.GroupsKeys:
			continue
		case configkey.ChangesFormat:
			if r.sink.Rotates && !r.Sink.CSV { // Each file of such a series is complete by itself.
				continue
			}
		case configkey.ChangesLocation:
			value = p.relative(value)
			place = append(place, use.Path, value)
		case configkey.ResetsPosition:
			place = append(place, use.Path, value)
		}
		b.Keys[use.Path] = digest(value)
	}
	delete(b.Keys, "records") // Records has the cut that holds, whether the file names it or not.
	p.addEdges(name, &b)
	if r.kind == KindTap {
		b.Feed = new(p.TapFeed(name))
	}
	switch {
	case r.kind.HasState():
		b.State = p.stateDigest(name)
		b.Upserts = b.Keeps == RetainRunningState && p.reachesUpsert(name)
		b.Forgets = r.step.Forgets
		b.Nodes = r.Nodes
		b.Sharded = p.Storage(name) == StorageShards
	case r.kind == KindTap && r.tap.Resumes && r.tap.Jobs == nil:
		b.Inputs = p.inputs(name)
		if len(b.Inputs) == 0 {
			b.Inputs = []string{"#" + digest(place...)}
		}
	case r.kind == KindSink:
		b.Output = digest(place...)
		b.Writes = r.writes()
		b.Splits = b.Splits || r.Nodes > 1 || strings.Contains(r.sink.RecordName, "{id}")
	}
	return b
}

// addEdges fills in what the graph says of a role.
func (p *Plan) addEdges(name string, b *StoredRole) {
	var edges []string
	for _, e := range p.index.In(name) {
		key, _ := p.index.Key(e)
		b.From = append(b.From, e.From)
		b.Splits = b.Splits || key.OfLines() && p.of(name).Nodes > 1 || e.Port != "" && carriesResults(e)
		edges = append(edges, fmt.Sprint(e, key, p.index.LossyOf(e)))
	}
	for _, e := range p.index.Out(name) {
		if e.Port != "" && carriesResults(e) || p.of(name).Send == topology.SendSplit { // It takes records from the other edges.
			edges = append(edges, e.String())
		}
	}
	slices.Sort(b.From)
	slices.Sort(edges)
	b.Edges = digest(edges...)
}

func (p *Plan) keeps(name string) Retention {
	switch r := p.of(name); {
	case !r.kind.HasState():
		return ""
	case r.step.DropsRepeats:
		return RetainDedupeKeys
	case r.kind == KindOperator:
		return RetainRunningState
	case !p.IsTotaling(name):
		return RetainPeriod
	}
	switch p.LateInputPolicy(name) {
	case RerunCumulativeResult:
		return RetainAllInput
	case RerunRejectsInput:
		return RetainUntilFinal
	}
	return RetainUntilEmitted
}

func (p *Plan) reachesUpsert(name string) bool {
	for after := range p.along(name, carriesResults) {
		if p.of(after).sink.Upserts {
			return true
		}
	}
	return false
}

// stateDigest returns the State of a role. A program's input is stored as it came, so that has none.
func (p *Plan) stateDigest(name string) string {
	settings := p.of(name).Step
	if written := p.file.AsWritten(name).Step; p.way.Place == LongRunning && written != nil {
		settings = written
	}
	switch {
	case settings == nil:
		return ""
	case p.Kind(name) == KindOperator:
		return digest(step.StateFormat(settings))
	}
	text, _ := json.Marshal(settings) // Settings can be encoded.
	return digest(string(text))
}

// inputs returns the paths, patterns and topics of a tap. Each begins with its kind, so that a file is never taken for a topic.
func (p *Plan) inputs(name string) (inputs []string) {
	t := p.of(name).tap
	if written := p.file.AsWritten(name).Tap; p.way.Place == LongRunning && written != nil {
		t = kinds.TapTraits(written)
	}
	for _, path := range append(slices.Clip(t.Globs), t.File) {
		if path != "" {
			inputs = append(inputs, "file:"+p.relative(path))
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

// relative returns a path in one spelling, which does not change when the folder of the file moves.
func (p *Plan) relative(path string) string {
	path = filepath.Clean(path)
	for _, dir := range []string{p.file.Dir, configkey.Placeholder} {
		path = strings.TrimPrefix(path, dir+"/")
	}
	return path
}

func (r *role) writes() WriteMode {
	switch s := r.sink; {
	case s.Upserts, s.Stdout, s.Results, r.Sink.Discard, s.RecordName != "" && !strings.Contains(s.RecordName, "{id}"):
		return WriteIdempotent
	case s.File != "" && !s.Rotates && !r.Sink.Append:
		return WriteOwnedFile
	}
	return WriteAppend
}

func digest(texts ...string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", texts))
	return fmt.Sprintf("%x", sum[:6])
}

// Encode returns the basis as topology.Pipeline has it, or "" if it is too long for that.
func (b Fingerprint) Encode() string {
	text, _ := json.Marshal(b) // It has only texts and flags.
	if len(text) > topology.BasisBytesMax {
		return ""
	}
	return string(text)
}

// ParseFingerprint reads what Text has returned. It reports false for "", and for anything else that is no basis.
func ParseFingerprint(text string) (b Fingerprint, ok bool) {
	err := json.Unmarshal([]byte(text), &b)
	return b, err == nil && len(b.Roles) > 0
}

// EncodedFingerprint returns the Basis of a file on standing nodes, as topology.Pipeline has it.
func EncodedFingerprint(f *pipefile.File) string { return New(f, RunMode{}).Fingerprint().Encode() }
