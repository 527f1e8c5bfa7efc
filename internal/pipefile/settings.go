package pipefile

// The settings of a role are the keys that control its behavior, such as attempts or a jq filter. They belong to the
// pipeline, so the cluster's Raft log stores them (topology.Role.Settings), and they override each node's own file.
// Keys that may contain secrets or machine-specific values stay local. This file extracts the settings from a file, and
// lets a node adopt the cluster's settings.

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
	"weir/internal/worker/workerconfig"
	"weir/topology"
)

// extractSettings returns the settings of a role that was parsed without error. They are taken as written, so they
// never contain the value of a variable. Each key is a setting unless it is declared Unlogged.
func extractSettings(role configkey.Node) map[string]string {
	settings := make(map[string]string)
	for key, value := range configkey.Pairs(role) {
		if !roleKeys()[key.Value].IsUnlogged {
			settings[key.Value] = toFlowYAML(key.Value, value)
		}
	}
	return settings
}

// plainScalarPattern matches strings that need no quotes in YAML.
var plainScalarPattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_./]*$`)

// orderSensitiveKeys are the keys whose value is a mapping in which the order of entries matters.
var orderSensitiveKeys = []string{"route", "by", "into"}

// toFlowYAML formats the value of a key as a single line of canonical YAML.
func toFlowYAML(key string, n configkey.Node) string {
	var parts []string
	switch {
	case configkey.IsList(n):
		for _, v := range n.Content {
			parts = append(parts, toFlowYAML(key, v))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case configkey.IsMapping(n):
		for k, v := range configkey.Pairs(n) {
			parts = append(parts, toFlowYAML("", k)+": "+toFlowYAML(k.Value, v))
		}
		if !slices.Contains(orderSensitiveKeys, key) {
			slices.Sort(parts)
		}
		return "{" + strings.Join(parts, ", ") + "}"
	}
	text, _ := configkey.Scalar(n)
	if plainScalarPattern.MatchString(text) && !strings.EqualFold(text, "null") {
		return text
	}
	return strconv.Quote(text)
}

// FromCommand returns a File with a single role that runs argv. The role has no settings of its own, and gets them from
// the cluster through Adopt.
func FromCommand(pipeline, role string, argv []string, procs int) *File {
	// A File also holds each role "as written", with placeholders for its directory and variables. That form is the same on
	// all machines.
	asWritten := slices.Clone(argv)
	if strings.Contains(argv[0], "/") {
		asWritten[0] = (&configkey.Decoder{Dir: configkey.Placeholder}).ResolvePath(argv[0])
	}
	return &File{
		Pipeline:  topology.Pipeline{Name: pipeline, RecordMax: topology.RecordBytesCeiling},
		Roles:     map[string]Role{role: {Exec: argv, Mode: topology.KindEach, Procs: procs, OK: shellcmd.DefaultOKCodes(argv, "")}},
		asWritten: map[string]Role{role: {Exec: asWritten}},
	}
}

// Adopt returns a copy of f in which the named role uses the settings of logged, the pipeline in the Raft log. The role
// retains its own program, tap or sink. Adopt returns f itself if the role needs no change, or if logged was stored
// without settings and f has its own.
//
// Some settings cannot be adopted:
//
//   - A program is written for one response protocol. If f is a pipeline file, Adopt therefore fails when logged differs
//     in any of the keys "mode", "batch", "input", "output", "under" and "ok". A File from FromCommand adopts these too.
//   - A step adopts the filters of logged, but evaluates their variables with the values of f.
//   - An aggregate must equal that of logged except for the keys "late" and "idle", because its nodes add up each
//     other's partial sums.
func (f *File) Adopt(logged topology.Pipeline, name string) (*File, error) {
	return f.adopt(logged, name, HaveCompatibleState)
}

// AdoptOnNode is like File.Adopt, but a step with state adopts any settings of the same kind of step. That is safe on a
// node, because the cluster accepts an edit that the state would not survive only together with --from-start.
func AdoptOnNode(f *File, logged topology.Pipeline, name string) (*File, error) {
	return f.adopt(logged, name, func(a, b topology.Role) bool {
		return a.Kind == b.Kind && a.Assembly == b.Assembly && step.KindOfRole(a).Name == step.KindOfRole(b).Name
	})
}

func (f *File) adopt(logged topology.Pipeline, name string, areCompatible func(a, b topology.Role) bool) (*File, error) {
	local := f.Roles[name]
	clusterRole, _ := logged.Role(name)
	localRole, inFile := f.Pipeline.Role(name)
	// IsFramingStep identifies a step that can emit either single lines or blocks of lines. For such a step, that choice
	// (Records) must match too.
	if inFile && (clusterRole.Settings == nil || localRole.SameSettings(clusterRole) && (!IsFramingStep(local) || localRole.Records == clusterRole.Records)) {
		return f, nil
	}
	if (local.Kind() == topology.KindMerge) != (clusterRole.Kind == topology.KindMerge) || (local.Tap != nil) != (clusterRole.Kind == topology.KindTap) ||
		(local.Sink != nil) != (clusterRole.Kind == topology.KindSink) {
		return nil, fmt.Errorf("this node has a different kind of role from the cluster's %s", clusterRole.Kind)
	}
	if err := checkStepsCompatible(localRole, clusterRole, areCompatible); err != nil {
		return nil, err
	}
	if clusterRole.Settings == nil && clusterRole.Kind == topology.KindWhole {
		return nil, errors.New("the cluster does not know how to run its program: start this node with --file, or weir apply that file")
	}
	settings, err := parseClusterSettings(&configkey.Decoder{Lookup: func(name string) (string, bool) { return lookupVariable(f.overrides, name) }},
		local, clusterRole)
	if err != nil {
		return nil, fmt.Errorf("this node cannot apply the pipeline's settings (%w): start it with the pipeline's file and the cluster's weir", err)
	}
	adopted := local.withSettingsOf(settings)
	adopted.fillModeDefaults()
	adopted.Order = adopted.Order || adopted.sinkTraits().Upserts
	if key := local.responseProtocolDiff(adopted); inFile && key != "" {
		return nil, fmt.Errorf("its file has a different %s from the cluster's pipeline: start it with the pipeline's file, or weir apply this one", key)
	}
	next := *f
	next.Roles, next.asWritten = maps.Clone(f.Roles), maps.Clone(f.asWritten)
	if original, ok := f.asWritten[name]; ok {
		// This cannot fail, because the same settings were parsed above.
		asWritten, _ := parseClusterSettings(new(configkey.Decoder).WithPlaceholders(), local, clusterRole)
		next.asWritten[name] = original.withSettingsOf(asWritten)
	}
	if !inFile {
		next.Pipeline.Name, next.Pipeline.RecordMax = logged.Name, logged.RecordMax
		adopted.Records, adopted.AnyRecords = clusterRole.Records, true // AnyRecords: either framing would work
		adopted.Nodes = clusterRole.Nodes
	}
	if IsFramingStep(adopted) {
		adopted.Records = clusterRole.Records // The cluster's graph decides the framing.
	}
	next.Roles[name] = adopted
	return &next, nil
}

// checkStepsCompatible returns an error if only one of the two roles is a built-in step, or if they are steps with
// state that differ in a way which areCompatible rejects.
func checkStepsCompatible(localRole, clusterRole topology.Role, areCompatible func(a, b topology.Role) bool) error {
	switch localStep, clusterStep := step.KindOfRole(localRole).Name, step.KindOfRole(clusterRole).Name; {
	case localStep == "" && clusterStep != "":
		return fmt.Errorf("the cluster's role is the built-in step %s: start this node with the pipeline's file", clusterStep)
	case localStep != "" && clusterStep == "":
		return fmt.Errorf("its file has the built-in step %s, and the cluster's pipeline has none: start it with the pipeline's file, "+
			"or weir apply this one", localStep)
	}
	for _, k := range slices.Backward(step.Kinds) {
		// Keeps describes the state that a kind of step keeps. It is "" for a stateless step, whose settings may differ.
		if k.Keeps != "" && localRole.Settings[k.Name] != clusterRole.Settings[k.Name] && !areCompatible(localRole, clusterRole) {
			return fmt.Errorf("its file has a different %s from the cluster's pipeline: start it with the pipeline's file", k.Name)
		}
	}
	return nil
}

// StatefulStepFromLog reconstructs a stateful step from a role in the Raft log. Its variables are not expanded.
func StatefulStepFromLog(logged topology.Role) (Role, error) {
	r, err := parseClusterSettings(new(configkey.Decoder).WithPlaceholders(), Role{}, logged)
	r.makeStateful()
	return r, err
}

// HaveCompatibleState reports whether two roles in the Raft log are both windowed aggregates or stateful steps, and one
// can continue with the state of the other. They may differ in the keys "late" and "idle", for example.
func HaveCompatibleState(a, b topology.Role) bool {
	var formats []string
	for _, logged := range []topology.Role{a, b} {
		r, err := StatefulStepFromLog(logged)
		if t := r.stepTraits(); err != nil || t.Window == nil && !t.Stateful {
			return false
		}
		formats = append(formats, step.StateFormat(r.Step))
	}
	return step.CanUseState(formats[0], formats[1])
}

// parseClusterSettings parses the settings of clusterRole as those of a role of the same kind as local. It builds a
// YAML document from them and a dummy program, tap or sink, so they pass through the same validation as a file.
func parseClusterSettings(d *configkey.Decoder, local Role, clusterRole topology.Role) (Role, error) {
	var text strings.Builder
	switch {
	case local.Tap != nil:
		text.WriteString("tap: {sh: x}\n")
	case local.Sink != nil:
		text.WriteString("sink: {sh: x}\n")
	case local.HTTP != nil:
		text.WriteString("http: 'http://x'\n")
	case local.Function != nil && clusterRole.Kind == topology.KindFrame:
		text.WriteString("function: 'x:x'\n")
	case local.runsProgram():
		text.WriteString("sh: x\n")
		if slices.Contains([]topology.Kind{topology.KindLine, topology.KindFrame, topology.KindWhole}, clusterRole.Kind) {
			fmt.Fprintf(&text, "mode: %s\n", clusterRole.Kind)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(clusterRole.Settings)) {
		fmt.Fprintf(&text, "%q: %s\n", key, clusterRole.Settings[key])
	}
	var r Role
	d.Source = text.String()
	doc, err := d.ParseDocument()
	if err == nil {
		r, err = readRole(d, clusterRole.Name, doc, doc)
	}
	if fileErr, ok := errors.AsType[*configkey.Error](cmp.Or(err, errors.Join(d.Unset...))); ok {
		err = errors.New(fileErr.Text) // The position refers to no real file.
	}
	// An aggregate (Sums) is split into two roles: the first computes partial results, and a generated "total" role
	// combines them. A total role takes only its own half of the settings.
	if local.IsTotal() && r.stepTraits().Sums {
		_, r = r.splitAggregate()
	}
	r.Order = clusterRole.Assembly == topology.AssemblyOrder
	if local.Stateful() {
		r.makeStateful()
	}
	return r, err
}

// withSettingsOf returns a role that has the settings of the argument. From r it takes the keys that stay local, and
// the fields that planning derives from the graph, such as Expires and Feeds.
func (r Role) withSettingsOf(settings Role) Role {
	settings.Exec, settings.Sh, settings.HTTP, settings.Tap, settings.Sink, settings.Env = r.Exec, r.Sh, r.HTTP, r.Tap, r.Sink, r.Env
	settings.Files, settings.Local = r.Files, r.Local
	settings.Body, settings.Function, settings.Threads = r.Body, r.Function, r.Threads
	settings.Resources, settings.Expires = r.Resources, r.Expires
	settings.Feeds, settings.Rows, settings.GetsTextColumns = r.Feeds, r.Rows, r.GetsTextColumns
	settings.MarksTypes = r.MarksTypes
	settings.Nodes, settings.Capacity, settings.Procs, settings.Needs, settings.Send = r.Nodes, r.Capacity, r.Procs, r.Needs, r.Send
	settings.Records, settings.AnyRecords, settings.Block, settings.Origin, settings.Shared, settings.Takeover = r.Records,
		r.AnyRecords, r.Block, r.Origin, r.Shared, r.Takeover
	settings.Unshared = r.Unshared
	return settings
}

// responseProtocolDiff returns a key that makes two roles interpret the responses of the same program differently, or
// "" if there is none.
func (r Role) responseProtocolDiff(other Role) string {
	a, b := cmp.Or(r.Document, new(workerconfig.Document)), cmp.Or(other.Document, new(workerconfig.Document))
	switch {
	case r.Mode != other.Mode:
		return "mode"
	case (r.Batch == nil) != (other.Batch == nil):
		return "batch"
	case r.InputPath != other.InputPath:
		return "input"
	case a.Merge != b.Merge, r.OutputFiles != other.OutputFiles:
		return "output"
	case a.Under != b.Under:
		return "under"
	case !slices.Equal(r.OK, other.OK):
		return "ok"
	}
	return ""
}

// addCSVDialect adds the role's CSV dialect to settings, as JSON, if the role is a tap for the input of "weir put". No
// node is assigned to such a tap (Unserved). Any node may receive its input, including one without the pipeline file.
func (r Role) addCSVDialect(settings map[string]string) map[string]string {
	if r.tapTraits().Unserved && r.Tap.Dialect != nil {
		text, _ := json.Marshal(r.Tap.Dialect) // cannot fail for a dialect
		settings["csv"] = string(text)
	}
	return settings
}
