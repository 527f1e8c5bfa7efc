package text

import (
	"sync/atomic"

	"weir/internal/base/glob"
	"weir/internal/connector/filetable"
)

// WithExclude returns a copy of c whose globs leave out the paths that patterns match, and all paths below those.
func WithExclude(c Config, patterns []string) Config {
	c.exclude = glob.NewSubtrees(patterns)
	return c
}

// IsExcluded reports whether WithExclude has left out a path.
func IsExcluded(c Config, path string) bool { return c.exclude.Contains(path) }

// FileTracking tells a tap of files what its pipeline has done with them.
type FileTracking struct {
	Table *filetable.Table // nil without a data directory
	Tap   string           // the role under which Table has the tap's rows
	// SkipsFinished lets the tap skip a file after its checkpoint if Table has it as done. Otherwise the roles downstream
	// need all those files again, to restore their state or their order.
	SkipsFinished bool
	// OutputPatterns has a glob for the names that each directory sink can produce.
	OutputPatterns []string
	// IsComplete is set if the pipeline's taps and sinks use this Table on all nodes.
	IsComplete bool
	// PerInput describes the sinks with {input} that the tap's rows reach. It is nil if there are none.
	PerInput *PerInputSinks
	// SignsRequests lets other nodes download objects from the store. With SendsRefs, that includes those which fit into a record.
	SignsRequests, SendsRefs bool
}

// PerInputSinks describes the sinks that write an output for each file of a tap.
type PerInputSinks struct {
	Roles, Templates []string // the names of the sinks, and the name template of each
	// SettingsDigest changes with the settings of the tap or of those sinks. Unfinished files then start over.
	SettingsDigest uint64
	NeedSchemas    bool // some sink has `types: input`
	// FreesNames lets a file take the output of one that the tap no longer finds, as `deleted: drop` does.
	FreesNames bool
	// KeepsDeleted is set for `deleted: keep`. Once there are outputs, it is no error that all input has expired.
	KeepsDeleted bool
	// HasOtherSinks is set if the rows also reach a sink without {input}.
	HasOtherSinks bool
}

// TracksEachFile reports whether results belong to single files. A file that has grown or was renamed is then read from
// its start.
func TracksEachFile(c Config) bool { return c.Files || c.tracking.PerInput != nil }

// WithFileTracking returns a copy of c with the given tracking.
func WithFileTracking(c Config, tracking FileTracking) Config {
	c.tracking = tracking
	return c
}

// TrackingOf returns the value of WithFileTracking, or the zero value.
func TrackingOf(c Config) FileTracking { return c.tracking }

// WithReplacementExpected returns c for a tap whose user has said what becomes of the results of a replaced file. With
// adds, the file is new input.
func WithReplacementExpected(c Config, adds bool) Config {
	c.expectsReplacement, c.addsChangedFiles = true, adds
	return c
}

// AddsChangedFiles reports whether the tap has `changed: add`.
func AddsChangedFiles(c Config) bool { return c.addsChangedFiles }

// WithStandbyFlag returns c with a flag that the node sets when it finds another node with the same files.
func WithStandbyFlag(c Config, hasStandby *atomic.Bool) Config {
	c.hasStandby = hasStandby
	return c
}

// OthersMayContinue reports whether another node may take over the tap's partitions, without this node's data directory.
func OthersMayContinue(c Config) bool { return c.Shared || c.hasStandby != nil && c.hasStandby.Load() }

// WarnsOfReplacement reports whether reading a replaced file again may surprise the user.
func WarnsOfReplacement(c Config) bool { return !c.expectsReplacement && !TracksEachFile(c) }
