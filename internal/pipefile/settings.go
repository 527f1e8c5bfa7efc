package pipefile

// The settings of a role: the keys that say how it behaves. They belong to the pipeline, so the log has them. Pure.

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/shellcmd"
	"weir/internal/configkey"
	"weir/internal/step"
	"weir/node/worker"
	"weir/topology"
)

// notSettings are the keys of a role that topology.Role.Settings does not have. Every other key is a setting, also a new one.
var notSettings = []string{
	"exec", "sh", "http", "tap", "sink", "env", "files", // they may hold secrets, and paths of one machine
	"nodes", "capacity", "procs", // each machine has its own
	"mode", "order", "needs", "records", "send", "origin", "shared", "takeover", // topology.Role has a field for each
}

// settingsOf returns the settings of a role that was read without an error. They are as written, so no value of a variable is in them.
func settingsOf(role configkey.Node) map[string]string {
	settings := make(map[string]string)
	for key, value := range configkey.Pairs(role) {
		if !slices.Contains(notSettings, key.Value) {
			settings[key.Value] = flowText(key.Value, value)
		}
	}
	return settings
}

// plain matches texts that YAML reads the same without quotes.
var plain = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_./]*$`)

// ordered are the keys whose mappings mean something else in another order.
var ordered = []string{"route", "by", "into"}

// flowText writes the value of a key as one line of YAML.
func flowText(key string, n configkey.Node) string {
	var parts []string
	switch {
	case configkey.IsList(n):
		for _, v := range n.Content {
			parts = append(parts, flowText(key, v))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case configkey.IsMapping(n):
		for k, v := range configkey.Pairs(n) {
			parts = append(parts, flowText("", k)+": "+flowText(k.Value, v))
		}
		if !slices.Contains(ordered, key) {
			slices.Sort(parts)
		}
		return "{" + strings.Join(parts, ", ") + "}"
	}
	text, _ := configkey.Scalar(n)
	if plain.MatchString(text) && !strings.EqualFold(text, "null") {
		return text
	}
	return strconv.Quote(text)
}

// FromCommand returns a File of one role that runs a program and has no settings of its own: see Adopt.
func FromCommand(pipeline, role string, argv []string, procs int) *File {
	written := slices.Clone(argv)
	if strings.Contains(argv[0], "/") {
		written[0] = (&configkey.Decoder{Dir: configkey.Placeholder}).ResolvePath(argv[0])
	}
	return &File{
		Pipeline: topology.Pipeline{Name: pipeline, RecordMax: topology.RecordBytesCeiling},
		Roles:    map[string]Role{role: {Exec: argv, Mode: topology.KindEach, Procs: procs, OK: shellcmd.DefaultOKCodes(argv, "")}},
		written:  map[string]Role{role: {Exec: written}},
	}
}

// Adopt returns the file with a role that behaves as the cluster's pipeline p says. The role keeps its program, tap or sink. Adopt
// returns f itself if the role needs no change, or if p was stored without settings and f has its own.
//
// A program is written for one way to read its answers. So Adopt fails if f is a pipeline file and has another mode, batch, output, under
// or ok than p. A File of Command takes these from p too. A step takes the filters of p, with the variables of f. An aggregate must be
// that of p but for late and idle, since all its nodes add up each other's sums.
func (f *File) Adopt(p topology.Pipeline, name string) (*File, error) {
	own := f.Roles[name]
	theirs, _ := p.Role(name)
	mine, inFile := f.Pipeline.Role(name)
	if inFile && (theirs.Settings == nil || mine.SameSettings(theirs) && (!IsFramingStep(own) || mine.Records == theirs.Records)) {
		return f, nil
	}
	if (own.Kind() == topology.KindMerge) != (theirs.Kind == topology.KindMerge) || (own.Tap != nil) != (theirs.Kind == topology.KindTap) ||
		(own.Sink != nil) != (theirs.Kind == topology.KindSink) {
		return nil, fmt.Errorf("this node has another kind of role than the cluster's %s", theirs.Kind)
	}
	if err := stepsDiffer(mine, theirs); err != nil {
		return nil, err
	}
	if theirs.Settings == nil && theirs.Kind == topology.KindWhole {
		return nil, errors.New("the cluster does not know when its program is to run: start this node with --file, or weir apply that file")
	}
	set, err := readSettings(&configkey.Decoder{Lookup: func(name string) (string, bool) { return variable(f.set, name) }}, own, theirs)
	if err != nil {
		return nil, fmt.Errorf("this node cannot do what the pipeline says (%w): start it with the pipeline's file and the cluster's weir", err)
	}
	adopted := own.with(set)
	adopted.setMode()
	adopted.Order = adopted.Order || adopted.sink().Upserts
	if key := own.answersDiffer(adopted); inFile && key != "" {
		return nil, fmt.Errorf("its file has another %s than the cluster's pipeline: start it with the pipeline's file, or weir apply this one", key)
	}
	next := *f
	next.Roles, next.written = maps.Clone(f.Roles), maps.Clone(f.written)
	if written, ok := f.written[name]; ok {
		asWritten, _ := readSettings(new(configkey.Decoder).WithPlaceholders(), own, theirs) // it was read above
		next.written[name] = written.with(asWritten)
	}
	if !inFile {
		next.Pipeline.Name, next.Pipeline.RecordMax = p.Name, p.RecordMax
		adopted.Records, adopted.AnyRecords = theirs.Records, true
		adopted.Nodes = theirs.Nodes
	}
	if IsFramingStep(adopted) {
		adopted.Records = theirs.Records // the cluster's graph decides
	}
	next.Roles[name] = adopted
	return &next, nil
}

// stepsDiffer returns an error if a node with the role mine cannot take the place of the cluster's step, or has a step in place of another role.
func stepsDiffer(mine, theirs topology.Role) error {
	switch own, other := step.KindOfRole(mine).Name, step.KindOfRole(theirs).Name; {
	case own == "" && other != "":
		return fmt.Errorf("the cluster's role is the built-in step %s: start this node with the pipeline's file", other)
	case own != "" && other == "":
		return fmt.Errorf("its file has the built-in step %s, and the cluster's pipeline has none: start it with the pipeline's file, "+
			"or weir apply this one", own)
	}
	for _, k := range slices.Backward(step.Kinds) {
		if k.Keeps != "" && mine.Settings[k.Name] != theirs.Settings[k.Name] && !HaveCompatibleState(mine, theirs) {
			return fmt.Errorf("its file has another %s than the cluster's pipeline: start it with the pipeline's file", k.Name)
		}
	}
	return nil
}

// OperatorFromLog returns the step with state that a role of the cluster's log is. Its variables stay as they are written.
func OperatorFromLog(logged topology.Role) (Role, error) {
	r, err := readSettings(new(configkey.Decoder).WithPlaceholders(), Role{}, logged)
	r.makeStateful()
	return r, err
}

// HaveCompatibleState reports whether two logged roles are a window or a dedupe, and one can continue with the state of the other. They may differ
// in late and idle, for example.
func HaveCompatibleState(a, b topology.Role) bool {
	var formats []string
	for _, logged := range []topology.Role{a, b} {
		r, err := OperatorFromLog(logged)
		if t := r.step(); err != nil || t.Window == nil && !t.Stateful {
			return false
		}
		formats = append(formats, step.StateFormat(r.Step))
	}
	return formats[0] == formats[1]
}

// readSettings reads the settings of the cluster's role as those of a role like own. They pass all checks that a file passes.
func readSettings(d *configkey.Decoder, own Role, theirs topology.Role) (Role, error) {
	var text strings.Builder
	switch {
	case own.Tap != nil:
		text.WriteString("tap: {sh: x}\n")
	case own.Sink != nil:
		text.WriteString("sink: {sh: x}\n")
	case own.HTTP != nil:
		text.WriteString("http: 'http://x'\n")
	case own.program():
		text.WriteString("sh: x\n")
		if slices.Contains([]topology.Kind{topology.KindLine, topology.KindFrame, topology.KindWhole}, theirs.Kind) {
			fmt.Fprintf(&text, "mode: %s\n", theirs.Kind)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(theirs.Settings)) {
		fmt.Fprintf(&text, "%q: %s\n", key, theirs.Settings[key])
	}
	var r Role
	d.Source = text.String()
	doc, err := d.ParseDocument()
	if err == nil {
		r, err = readRole(d, theirs.Name, doc, doc)
	}
	if bad, ok := errors.AsType[*configkey.Error](cmp.Or(err, errors.Join(d.Unset...))); ok {
		err = errors.New(bad.Text) // its place is in no file
	}
	if own.IsTotal() && r.step().Sums {
		_, r = r.halves()
	}
	r.Order = theirs.Gather == topology.GatherOrder
	if own.Stateful() {
		r.makeStateful()
	}
	return r, err
}

// with returns set, with all that r has for the keys that are no settings.
func (r Role) with(set Role) Role {
	set.Exec, set.Sh, set.HTTP, set.Tap, set.Sink, set.Env = r.Exec, r.Sh, r.HTTP, r.Tap, r.Sink, r.Env
	set.Files, set.Local = r.Files, r.Local
	set.Expires = r.Expires
	set.Feeds = r.Feeds
	set.Nodes, set.Capacity, set.Procs, set.Needs, set.Send = r.Nodes, r.Capacity, r.Procs, r.Needs, r.Send
	set.Records, set.AnyRecords, set.Block, set.Origin, set.Shared, set.Takeover = r.Records, r.AnyRecords, r.Block, r.Origin, r.Shared, r.Takeover
	return set
}

// answersDiffer returns a key by which two roles read the answers of one program in different ways; "" = none.
func (r Role) answersDiffer(other Role) string {
	a, b := cmp.Or(r.Document, new(worker.Document)), cmp.Or(other.Document, new(worker.Document))
	switch {
	case r.Mode != other.Mode:
		return "mode"
	case (r.Batch == nil) != (other.Batch == nil):
		return "batch"
	case a.Merge != b.Merge:
		return "output"
	case a.Under != b.Under:
		return "under"
	case !slices.Equal(r.OK, other.OK):
		return "ok"
	}
	return ""
}

// withDialect adds the dialect of a put tap to the settings of its role, as JSON. Any node may read what is put, also one without the file.
func (r Role) withDialect(settings map[string]string) map[string]string {
	if r.tap().Unserved && r.Tap.Dialect != nil {
		text, _ := json.Marshal(r.Tap.Dialect) // it can be encoded
		settings["csv"] = string(text)
	}
	return settings
}
