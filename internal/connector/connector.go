// Package connector defines what a kind of tap or sink, such as kafka or file, must declare. Each directory below it
// either holds one connector, with its configuration keys, its tap and its sink, or is shared by several connectors:
// text, csv, table and endpoint. Package kinds has the registry of all kinds.
//
// Code outside the connectors inspects the traits of a tap or sink, and never switches on its kind. docs/design
// explains how to add a connector.
package connector

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os/exec"
	"strings"
	"time"

	"weir/internal/configkey"
	"weir/internal/connector/filetable"
	"weir/internal/connector/text"
	"weir/stream"
)

// A Kind declares one kind of tap or sink: how to parse its settings in a pipeline file, which properties follow from
// them, and how to open it. Connectors use it through the aliases Tap and Sink, which fix all type parameters but the
// first.
//
// In `tap: {file: in.csv, csv: true}`, the key "file" selects the kind. Its value is parsed into Settings. The keys next
// to it, here "csv", are called options, and are parsed into Options. Instance is the opened tap or sink.
type Kind[Settings, Options, Traits, Env, Instance any] struct {
	// Name is the key that selects the kind, as in tap: {kafka: ...}.
	Name string
	// Doc describes that key to users.
	Doc string
	// Type parses the value of that key. The JSON encoding of the result goes into the hash of the role's definition, which
	// nodes compare to check that they run the same role.
	Type configkey.Type[Settings]
	// Bare returns the settings to use if the file has only the kind's name and no value, as in `tap: stdin`. It is nil if a
	// value is required.
	Bare func() Settings

	// Options lists the keys of the options that this kind accepts.
	Options []string
	// Ignores lists further options that this kind accepts but ignores. They remain valid because an earlier release
	// accepted them.
	Ignores []string
	// Check rejects options that do not fit the settings, and fills in their defaults. n is the YAML mapping that holds all
	// keys of the tap or sink. Check may be nil.
	Check func(d *configkey.Decoder, n configkey.Node, s Settings, o *Options) error

	// Traits returns the static properties that follow from the settings. It must do no I/O, because lint calls it.
	Traits func(Settings, Options) Traits
	// Open creates the tap or sink on the node that serves its role. It must not wait for a server.
	Open func(Settings, Env) (Instance, error)
}

type (
	// A Tap is a kind of tap whose key has a value of type S.
	Tap[S any] = Kind[S, TapOptions, TapTraits, TapEnv, stream.Tap]
	// A Sink is a kind of sink whose key has a value of type S.
	Sink[S any] = Kind[S, SinkOptions, SinkTraits, SinkEnv, stream.Sink]
)

// NoSettings is the Kind.Bare function for kinds that have nothing to configure. Their Settings type is bool, and the
// only valid value is true, so `tap: stdin` is short for `tap: {stdin: true}`.
func NoSettings() bool { return true }

// Env describes the environment in which a tap or sink runs.
type Env struct {
	Pipeline, Role, Node string

	Dir     string       // the directory of the pipeline file
	DataDir string       // the node's data directory; "" if it has none
	Environ []string     // the value of the role's key "env", as NAME=VALUE entries
	Log     *slog.Logger // never nil

	BeforeStart func(*exec.Cmd) error // the workerconfig.Config.BeforeStart of a program; may be nil
}

// ExpandNode replaces the placeholder {node} in name with the node's ID.
func (e Env) ExpandNode(name string) string { return strings.ReplaceAll(name, "{node}", e.Node) }

// QualifiedRole returns "pipeline/role", which is unique among all pipelines.
func (e Env) QualifiedRole() string { return e.Pipeline + "/" + e.Role }

// TapEnv is what Kind.Open receives for a tap, in addition to its settings.
type TapEnv struct {
	Env
	TapOptions
	Text    text.Config // how text is split into records
	Stdin   io.Reader
	Counted DownstreamAccumulators // the downstream roles that count or otherwise accumulate the tap's lines
	// Harm returns what happens if the tap delivers lines again. It may be nil.
	Harm func() RepeatHarm

	Alone        bool     // This node is the only one that serves the role.
	Divided      bool     // The role's nodes are to divide its input among them, because its key "nodes" is above 1 or "shared" is set.
	VolatileAcks bool     // Acks are not durable: a downstream role acks records that exist only in its temporary files.
	OwnObjects   []string // addresses of the objects that the pipeline's own sinks write to an object store; the tap must not read them

	// FeedsLiveWindow means that a window downstream has `late` or `idle`, by which the user declares its input a stream.
	FeedsLiveWindow bool
	// VolatilePositions means that the positions which weir stores for the tap end with the run.
	VolatilePositions bool

	// The remaining fields are mainly for taps that read from a message broker.
	//
	// AnyRecords means that the tap may emit records of either framing, single lines or blocks. The user has not chosen
	// one, and the pipeline works with both.
	AnyRecords bool
	Documents  bool // Each JSON document must be converted to one line.
	Tombstones bool // A downstream sink stores Kafka tombstones, which are messages without a value.
	Meta       bool // A downstream jq filter reads the message's metadata through the variable $meta.
}

// SinkEnv is what Kind.Open receives for a sink, in addition to its settings.
type SinkEnv struct {
	Env
	SinkOptions
	Stdout io.Writer
	Feed   UpstreamTaps // describes the upstream taps, which feed this sink
	// InputTables describes the input of the upstream taps, up to maxFiles files of each. It is nil if no tap has types.
	InputTables func(ctx context.Context, maxFiles int) ([]InputTable, error)
	Rows        RowOrigin

	// FileTable records the outputs of a sink that names them. If it is nil, the sink keeps a table in memory.
	FileTable *filetable.Table
	FileTaps  []string // the taps that have rows in FileTable
	// InputTap is the tap of a sink with {input}, and InputSettingsDigest is that tap's text.PerInputSinks.SettingsDigest.
	InputTap            string
	InputSettingsDigest uint64

	// IsStaged makes a file sink write to a hidden directory, from which its run publishes the files. PublishedName is then the
	// name that the sink has in the pipeline file, which the connector fills in.
	IsStaged      bool
	PublishedName string
	RunHasDataDir bool // The sink belongs to "weir run" or "weir up" with --data-dir.
	IsOnCluster   bool // The roles upstream may run on other machines.
	IsLongRunning bool // The sink belongs to "weir start", and not to a run.
	GetsFiles     bool // Some records may be entire files.
	// CollectsRows lets a sink of numbered objects ack rows that it uploads only later, at the latest when it closes.
	CollectsRows bool
	// HidesCopies makes a start over keep the output of lost input as .NAME.1, and not as NAME.1.
	HidesCopies bool

	Keep         bool          // Keep the output file of an earlier run: rename it instead of replacing it.
	IsRepeatable bool          // The run cannot be resumed, and its taps can read all their input again.
	Endless      bool          // The pipeline has an unbounded tap.
	Ordered      bool          // The role has the setting "order: source".
	GetsSlices   bool          // The records are slices of tables, which only a Parquet sink receives.
	Attempts     int           // the maximum number of attempts per record; at least 1
	Deadline     time.Duration // the time limit for the program, if the sink writes to one; 0 means the default
}

// UpstreamTaps describes where the taps that feed a sink start when weir has no stored positions for them.
type UpstreamTaps struct {
	// Continues means that some tap delivers only lines that no earlier run has acked. It either continues from a position that
	// it has committed outside weir, or IsPushed.
	Continues bool
	IsPushed  bool // Clients send their lines to some tap, as requests, as jobs or with "weir put".
	Streams   bool // Some other tap reads a stream or follows a log, whose earlier lines may be gone.
	Restarts  bool // Some tap delivers all of its input again.
	Fleeting  bool // Some tap's input is transient and cannot be read again, so the sink's output may be the only copy.
}

// DownstreamAccumulators describes the roles downstream of a tap that accumulate state from its lines, as a count or a
// sum does. A tap needs this to know whether rereading or skipping input would corrupt a result.
type DownstreamAccumulators struct {
	// By is the name of the role that the lines are counted by, as in TapEnv.Counted.By. That role computes one result from
	// its entire input, and so would count reread lines twice. By is "" if there is no such role. Roles that emit a result
	// for each time period are not considered.
	By string
	// ForEver means that the role named by By never forgets a line. Each result that it emits covers all earlier input too,
	// and replaces the previous result. Rereading is then wrong even after a result has been emitted.
	ForEver bool

	// The remaining fields name roles that would be harmed if the tap skipped input. Each is "" if there is no such role.
	//
	// Keeper is one role that keeps state of any kind, so that its output would differ.
	Keeper string
	// Replaces is one role whose result replaces a total in a database table. It would overwrite the correct total with one
	// that lacks the skipped lines.
	Replaces string
}

// Twice returns the error "role ... would count lines twice". A tap stops with it instead of rereading input that the
// role named by c.By has already counted. reason says why the tap would have to reread.
func (c DownstreamAccumulators) Twice(reason string) error {
	return &stream.ConfigError{Err: fmt.Errorf("%s, and role %s would count lines twice: "+
		"start over with --from-start", reason, c.By)}
}
