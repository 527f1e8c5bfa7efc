package rerun

// The fingerprint describes the last run, but the output may be from many. A data directory therefore also stores the
// provenance of its results:
//
//  1. A first run or a start over records the version of each role.
//  2. Before each later run, findings compares that, the input and the output with the present.
//  3. A run that continues in spite of a finding stores it as the defect, before it changes anything.
//
// Only a start over or --keep-results replaces a version or clears the defect. So neither --resume nor a kill hides a change
// from an update.

import (
	"cmp"
	"maps"
	"os"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile/roleversion"
	"weir/internal/plan"
	"weir/internal/responsecache"
	"weir/internal/responsecache/readlist"
	"weir/topology"
)

// edgesSetting is the name under which the edges of a role count as one of its settings.
const edgesSetting = "place in the graph"

// selectionKeys choose the files of a tap. The tap's read history shows whether an edit of them matters.
var selectionKeys = []string{"tap.file", "tap.glob", "tap.directory", "tap.s3", "tap.exclude"}

// Provenance records what has made the results in a data directory. Its JSON form is stored.
type Provenance struct {
	Pipeline string                 `json:"pipeline"`
	Roles    map[string]RoleVersion `json:"roles"`
	// Defect says why the output is stale, doubled or incomplete. Doubt says why it may differ from that of a fresh run.
	Defect string `json:"defect,omitempty"`
	Doubt  string `json:"doubt,omitempty"`
	// DefectIfRead becomes the Defect, unless the run that has stored it ends without reading anything.
	DefectIfRead string `json:"defect_if_read,omitempty"`
	// Disorder says why lines may be in another order than after a fresh run. Only --update starts over for that.
	Disorder string `json:"disorder,omitempty"`
	// Causes has all that has led to those three: the first edit of each role by its name, and the first other reason by "".
	Causes map[string]string `json:"causes,omitempty"`
	// OutputBytes has the size of each file sink's output at the end of the last finished run.
	OutputBytes map[string]int64 `json:"output_bytes,omitempty"`
	// JournalDigests has each file sink's connector.WrittenFiles.JournalDigest at the end of the last run, unless that was killed.
	JournalDigests map[string]uint64 `json:"journal_digests,omitempty"`
	// Filled lists the sinks that have written to a table or a bucket, which must therefore not be empty.
	Filled []string `json:"filled,omitempty"`
	// Listing describes the input files at the start of the last run.
	Listing Listing `json:"listing,omitzero"`
}

// A RoleVersion has digests of what the results of a role depend on.
type RoleVersion struct {
	responsecache.Snapshot
	// Rule has decided what the Snapshot covers.
	Rule roleversion.Rule `json:"rule,omitempty"`
	// Modules has those that a function is known to have imported. The present version has the names of the recorded one.
	Modules responsecache.Digests `json:"modules,omitempty"`
	// Selection is a digest of a tap's selectionKeys, which are then not among the Settings.
	Selection string `json:"selection,omitempty"`
	// Reads has what the role has read for its results. The present version has those of them that still exist. The data directory
	// stores them in a file to which nodes can add.
	Reads readlist.Set `json:"-"`
	// Outputs lists the Surroundings that have changed during a run, which the role is therefore taken to write.
	Outputs []string `json:"outputs,omitempty"`
	// InputSchemas has a digest of each distinct schema from which a sink with `types: input` takes its columns. The present
	// version has none in a plain rerun.
	InputSchemas []string `json:"input_schemas,omitempty"`

	formerKeys []string // the Settings that have one of pipefile.FormerValues; only the present version has them
}

// WithInputSchemas returns v with the digests of schemas.
func (v RoleVersion) WithInputSchemas(schemas [][]byte) RoleVersion {
	for _, schema := range schemas {
		v.InputSchemas = append(v.InputSchemas, shortDigest(string(schema)))
	}
	v.InputSchemas = configkey.SortedUnique(v.InputSchemas)
	return v
}

// A Listing identifies a sorted list of paths.
type Listing struct {
	Last   string `json:"last"`
	Digest string `json:"digest"`
}

// ListingOf returns the Listing of sorted paths.
func ListingOf(paths []string) Listing {
	if len(paths) == 0 {
		return Listing{}
	}
	return Listing{paths[len(paths)-1], shortDigest(paths...)}
}

// VersionsOf returns the present version of each role, without the modules of functions. It reads their files.
func VersionsOf(p *plan.Plan) map[string]RoleVersion {
	versions, index := make(map[string]RoleVersion), p.File().Pipeline.Index()
	for _, name := range p.Roles() {
		versions[name] = versionOf(p, index, name, roleversion.PresentRule)
	}
	return versions
}

func versionOf(p *plan.Plan, index *topology.Index, name string, rule roleversion.Rule) RoleVersion {
	v := RoleVersion{Snapshot: p.File().ResultSnapshot(name, rule), Rule: rule}
	v.formerKeys = p.File().FormerKeys(name)
	var stored StoredRole
	addEdgeInfo(p, index, name, &stored)
	v.Settings[edgesSetting] = stored.Edges
	// With `records: file`, the pattern also determines the names of the outputs.
	if r := p.File().Roles[name]; kinds.TapUpdate(r.Tap) == connector.InputCompared && r.Records != plan.Files {
		for _, key := range selectionKeys {
			v.Selection = shortDigest(v.Selection, v.Settings[key])
			delete(v.Settings, key)
		}
	}
	if slices.Contains(p.GoRoles(), name) {
		executable, _ := os.Executable() // Without it, only the settings count.
		v.Program["the executable"] = p.File().ModuleDigests(responsecache.Digests{executable: ""})[executable]
	}
	return v
}

// ResultFacts describes the results in a data directory, and what has changed since they were made.
type ResultFacts struct {
	Plan *plan.Plan
	// IsFirstRun is set if there are no results. Otherwise Recorded is nil only if an older release has made the last run.
	IsFirstRun bool
	Recorded   *Provenance
	Versions   map[string]RoleVersion // the result of VersionsOf, with the modules that are recorded or listed
	Paths      []string               // the local input files, sorted
	// CloseFailed and AuditFailed say why an earlier run has left results that cannot be trusted.
	CloseFailed, AuditFailed bool
	// EditedInRun has an EditDuringRun for each function of which the last run has loaded two versions.
	EditedInRun []Finding
	// Inputs has the changes of each tap with InputCompared.
	Inputs map[string]connector.InputChanges
	// HasVanishedFiles is set if an input file of an unfinished run no longer exists.
	HasVanishedFiles bool
	// AbsentInputs has, in an update, the files in the file table that no longer exist, by tap.
	AbsentInputs map[string][]string
	// Outputs describes the output of each sink that can be examined.
	Outputs map[string]OutputFacts
	// Emitting lists the roles that have begun to emit their totals.
	Emitting []string
}

// OutputFacts describes what has become of the output of a sink.
type OutputFacts struct {
	Missing []string // what the sink has written, and no longer exists
	Bytes   int64    // the size of a file sink's output
	// HasLostRecord is set if a file sink's own list of its files is gone too, as with their entire directory.
	HasLostRecord bool
	// JournalDigest is that of connector.WrittenFiles.
	JournalDigest uint64
	// HasReplacedInput is set if the sink has written over the input that it was made from.
	HasReplacedInput bool
	// IsEmpty is set if a bucket is known to have none of the sink's objects.
	IsEmpty bool
}

// A Finding is a reason why resuming would not give the output of a fresh run.
type Finding struct {
	Reason *Reason
	// EditedRole is set if the finding is that this role is edited or new, which --keep-results can accept.
	EditedRole string
	// IsChangedRead is set if that role is unchanged but for something that it has read.
	IsChangedRead bool
	// IsDoubt is set if the output may differ, but is not known to be stale, doubled or incomplete.
	IsDoubt bool
	// IsOrderOnly is set if replayed lines merely come later than in a fresh run.
	IsOrderOnly bool
	// IsUndoable is set for an edit that leaves no trace if no input is read before it is undone.
	IsUndoable bool
	// IsRedone is set for an edit after which a plain run redoes all input of the role, and so records its new settings. Such
	// a finding is also a doubt, since that run may stop early.
	IsRedone bool
	// IfRead, unless nil, lists taps. The finding then applies only if one of them turns out to have input.
	IfRead []string
	// IsUnexpected is set with IfRead if those taps have nothing to read at present.
	IsUnexpected bool
}

func newFinding(code Code, subjects ...any) Finding { return Finding{Reason: code.with(subjects...)} }

func (f Finding) asDoubt() Finding {
	f.IsDoubt = true
	return f
}

// freshProvenance returns the provenance of results that the present version makes from nothing. r may be nil.
func (r *ResultFacts) freshProvenance() Provenance {
	if r == nil {
		return Provenance{}
	}
	roles := make(map[string]RoleVersion)
	for name, v := range r.Versions {
		v.Reads = nil // The new run shows what the role still reads.
		roles[name] = v
	}
	return Provenance{Pipeline: r.Plan.File().Pipeline.Name, Roles: roles, Listing: ListingOf(r.Paths)}
}

// provenanceAfter returns what a run must store if it continues in spite of findings. r may be nil.
func (r *ResultFacts) provenanceAfter(findings []Finding) Provenance {
	next := r.freshProvenance()
	if r != nil && r.Recorded != nil {
		next = *r.Recorded
		next.Defect, next.DefectIfRead, next.Listing = cmp.Or(next.Defect, next.DefectIfRead), "", ListingOf(r.Paths)
		next.Roles = make(map[string]RoleVersion)
		for name, now := range r.Versions { // A role that is left out misses input, and so is new if it returns.
			if v, isRecorded := r.Recorded.Roles[name]; isRecorded {
				v.Selection = now.Selection
				next.Roles[name] = v
			}
		}
	}
	for _, finding := range findings {
		switch {
		case finding.IfRead != nil:
		case finding.IsRedone:
			next.recordSettings(finding.EditedRole, r.Versions[finding.EditedRole])
			next.add(finding)
		case finding.IsUndoable && !finding.IsDoubt:
			next.addCause(finding)
			next.DefectIfRead = cmp.Or(next.DefectIfRead, finding.Reason.String())
		default:
			next.add(finding)
		}
	}
	return next
}

// recordSettings replaces the recorded settings of a role with those of its present version. A new role gets that entire version.
func (p *Provenance) recordSettings(role string, now RoleVersion) {
	v, isRecorded := p.Roles[role]
	if !isRecorded {
		v = now
	}
	v.Settings = now.Settings
	p.Roles[role] = v
}

// AddNondeterminism records that a role has given different results for the same record.
func (p *Provenance) AddNondeterminism() { p.add(newFinding(nondeterministic).asDoubt()) }

func (p *Provenance) add(finding Finding) {
	if finding.IsOrderOnly {
		p.Disorder = cmp.Or(p.Disorder, finding.Reason.String())
		return
	}
	p.addCause(finding)
	if finding.IsDoubt {
		p.Doubt = cmp.Or(p.Doubt, finding.Reason.String())
	} else {
		p.Defect = cmp.Or(p.Defect, finding.Reason.String())
	}
}

// EndRun updates p after a run that has continued in spite of findings, and in which the roles in readers may have read input.
func (p *Provenance) EndRun(findings []Finding, readers []string) {
	if p.DefectIfRead = ""; p.Defect == "" && p.Doubt == "" {
		p.Causes = nil
	}
	for _, finding := range findings {
		applies := finding.IfRead == nil || slices.ContainsFunc(finding.IfRead, func(tap string) bool { return slices.Contains(readers, tap) })
		if applies && (len(readers) > 0 || !finding.IsUndoable) {
			p.add(finding)
		}
	}
}

// LearnOutputs adds the named files that differ between two versions from the same run to the Outputs of their roles. It returns
// a warning for each that has existed before, and so may have been edited by the user.
func (p *Provenance) LearnOutputs(atStart, atEnd map[string]RoleVersion) (warnings []*Reason) {
	for _, role := range slices.Sorted(maps.Keys(p.Roles)) {
		v, start, end := p.Roles[role], atStart[role], atEnd[role]
		for _, name := range start.Named.ChangedIn(end.Named) {
			if slices.Contains(v.Outputs, name) {
				continue
			}
			if v.Outputs = append(slices.Clip(v.Outputs), name); start.Named[name] != "" {
				warnings = append(warnings, takenForOutput.with(name, role))
			}
		}
		p.Roles[role] = v
	}
	return warnings
}
