package connector

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/connector/fileseries"
	"weir/topology"
)

// TapTraits are the static properties of a tap, which follow from its settings alone. Lint and the planner base their
// decisions on them, and so need not know the kinds of taps. TapCapabilities describes what a tap can do once it is
// open.
type TapTraits struct {
	Endless    bool // The tap is unbounded: it never ends by itself.
	Suspends   bool // The tap stops at the current end of an unbounded input. Unfinished work waits for the next run.
	Resumes    bool // The tap can continue from a stored position, so a crash loses nothing.
	Rereadable bool // A run can read the input again from its start, and a second run adds only new lines or detects the change.
	StableIDs  bool // A reread record has the same ID, so sinks can drop the duplicate.
	Ordered    bool // All records have a total order, rather than an order per partition.
	SkipsOld   bool // Without a stored position, the tap starts at the current end of its input.
	Commits    bool // The tap also commits its position outside weir, as to a Kafka consumer group, and may continue from there.

	// Spent is a message for a tap whose input is exhausted by the first run, so that a second run would read nothing. It
	// explains this, and gives the remedy. It is "" if a second run may find more input.
	Spent string
	// LacksCursor is set if the tap continues after its last row, although the user has not said that rows are only added there.
	LacksCursor bool
	// IsSnapshot is set if the user wants each run to read all input, and to replace the earlier results.
	IsSnapshot bool

	// Sharable means that the role's nodes can divide the input among them, provided that the pipeline file declares that they
	// all see the same input, as on a shared file system.
	Sharable bool
	Remote   bool // The input is on a server that all nodes see, so they divide it without such a declaration.
	Listens  bool // The tap listens on a port, so only one instance can run per machine.
	Stdin    bool // The tap reads the command's standard input.
	Unserved bool // No node is assigned to run the tap, because "weir put" supplies its records.

	Messages   bool // The input consists of messages: each is one record, and the role cannot choose another framing.
	Headers    bool // Records have keys or headers, which would be lost in a block.
	Origin     bool // The tap can add headers that tell where each line came from.
	WholeFiles bool // The tap can make one record of each file.
	Follows    bool // The tap reads growing files. Reading one again may group its lines into different blocks.
	Journals   bool // The tap needs a journal in the data directory to give a reread line the same ID, even without blocks.
	HasTypes   bool // The input may have typed columns, which TapCapabilities.DescribeTables reports.
	Trickles   bool // The input is slow: lines arrive more or less one at a time, and should reach a sink that way.

	Program Program        // the program whose output the tap reads
	Jobs    *topology.Jobs // the limits on jobs, if the tap reads the jobs in the Raft log
	File    string         // the local file that the tap reads
	Globs   []string       // the patterns of the local files that the tap reads
	Exclude []string       // the patterns of the files and directories that Globs leave out
	Objects []string       // the patterns of the objects that the tap reads

	Schedule topology.Schedule // the times at which a job is submitted automatically

	Brokers       []string // the brokers from which the tap reads
	Topics        []string // the topics that the tap reads
	TopicPatterns []string // regular expressions for further topics

	// Size returns how many bytes the tap has to read, or 0 if that is unknown. Size may be nil.
	Size func() int64
}

// IsPushed reports whether clients send their lines to the tap: to its port, with "weir put", or as jobs.
func (t TapTraits) IsPushed() bool { return t.Listens || t.Unserved || t.Jobs != nil }

// ReadsStream reports whether the tap's input has no end, even if the tap stops at its present one. Such input is usually
// trimmed or rotated.
func (t TapTraits) ReadsStream() bool { return t.Endless || t.Follows || len(t.Brokers) > 0 }

// FileMatcher returns a function that reports whether the tap reads the local file at a path, by name or through a glob.
func (t TapTraits) FileMatcher() func(path string) bool {
	var words []string
	for _, pattern := range t.Globs {
		expanded, _ := glob.ExpandBraces(pattern) // The pattern has been validated.
		words = append(words, expanded...)
	}
	excluded := glob.NewSubtrees(t.Exclude)
	return func(path string) bool {
		return t.File == path || slices.ContainsFunc(words, func(word string) bool { return glob.Match(word, path) }) && !excluded.Contains(path)
	}
}

// SinkTraits are the static properties of a sink, which follow from its settings alone.
type SinkTraits struct {
	Repeats   DuplicateRisk // under which failures the sink may store a record twice
	Stores    StorageUnit   // what the sink turns a record into
	HoldsAcks bool          // The sink buffers records, and acks them long after it receives them.
	Upserts   bool          // A later line replaces an earlier one, so the sink needs its input in order.
	// UpsertsFields means that the sink changes only the columns for which a line has a field, in a table that the user has made.
	UpsertsFields bool
	// Columns maps each column of a table to its source, such as "json:qty".
	Columns   map[string]string
	ByLine    bool // The sink routes or encodes each line, so its output differs from its input bytes.
	ReadsJSON bool // The sink parses each line as JSON in order to route or encode it.
	PerInput  bool // Template has {input}: the sink writes a file or an object for each file that its tap reads.

	Stdout  bool    // The sink writes to the command's standard output.
	Posts   bool    // The sink sends one request per record, even if the record is a block.
	Results bool    // The sink returns each record to the submitter of its job.
	Locks   bool    // The sink holds a lock while it is open, so a node cannot open it twice.
	Program Program // the program to which the sink writes

	// Clash is a message for a sink whose nodes would conflict, because they would all write to the same resource. It names
	// the resource and gives the remedy, as in "one stream: name it a-{node}". It is "" if there is no conflict.
	Clash string
	// Warning is a lint warning that completes the sentence "role NAME ...", or "".
	Warning string

	// Delivered checks, after the sink on a node was closed, that its output is where users expect it. It returns an error if
	// acked records remain elsewhere, such as in a hidden temporary file. Delivered may be nil.
	Delivered func(node string) error
	// Stored lists the existing objects that match Objects. It maps each address to a version string that changes
	// whenever the object is written. Stored is nil if Objects is empty.
	Stored func(context.Context) (map[string]string, error)

	// The remaining fields say where the sink writes. They may contain placeholders such as {node}.
	//
	// File is the path of a file of lines.
	File       string
	Rotates    bool   // The sink starts a new file or object from time to time, and File or Objects is the template of their names.
	Database   string // the path of a file in another format, such as SQLite
	Directory  string // a directory that gets one file per record
	Objects    string // an address in an object store
	RecordName string // the name template for the file or object of each record
	Sample     string // an example of a path that the sink writes, for testing glob patterns
	Shown      string // the destination as shown in the summary of a run

	Brokers []string // the brokers to which the sink writes
	Topic   string   // the topic that the sink writes, which may contain placeholders
}

// Template returns the name of the sink's files or objects of lines, with its placeholders.
func (t SinkTraits) Template() string { return cmp.Or(t.File, t.Objects) }

// NamesByID reports whether the name of each file or object has the ID of its record, so that a repeated line may get another name.
func (t SinkTraits) NamesByID() bool { return strings.Contains(t.RecordName, "{id}") }

// IsHiddenFromGlob reports whether a tap that reads this glob pattern must skip the files that match the sink's file name
// template, so that the pipeline does not read its own output.
//
// A template may contain a field of each line, as in {json:app}.jsonl. That template also matches real input, such as
// in-1.jsonl, which a tap of in-*.jsonl must not skip. The files of such a template are therefore skipped only if the glob
// would match the sink's output for an arbitrary value of the field, as *.jsonl would.
func (t SinkTraits) IsHiddenFromGlob(pattern string) bool {
	if fileseries.HasField(t.File) && !t.Rotates {
		// Fill the template's placeholders with an example value (Typical), and test whether the glob can match that name (Meets).
		return fileseries.Series{Name: t.File}.Typical().Meets(glob.Regexp(pattern))
	}
	return t.File != "" && (t.Rotates || t.ByLine)
}

// WritesByteStream reports whether the sink writes a single stream of bytes, which can equal a program's output
// exactly.
func (t SinkTraits) WritesByteStream() bool { return t.Stdout || t.File != "" }

// DuplicateRisk says under which failures a sink may store a record twice when it receives the same ID twice. The values
// are ordered from the highest risk to the lowest.
type DuplicateRisk int

const (
	DuplicatesAfterAnyFailure DuplicateRisk = iota // even after a failure of the sink's server
	DuplicatesAfterCrash                           // only after a node has crashed
	DuplicatesOnOtherNode                          // only if the record is redelivered to another node of the role
	DuplicatesNever
)

// StorageUnit says what a sink turns a record into.
type StorageUnit int

const (
	// StoresRecords means that the sink treats each record as one item, so by default it receives no blocks.
	StoresRecords StorageUnit = iota
	// StoresText means that the sink writes the lines one after another, without keys or headers.
	StoresText
	// StoresRows means that the sink makes a row of each line, and identifies a failed line by its number.
	StoresRows
	// StoresMessages means that the sink makes a message of each line, with the key and headers of its record.
	StoresMessages
)

// A Program is an external command: either an argument vector (Exec) or a script for sh -c (Sh).
type Program struct {
	Exec []string
	Sh   string
}

// IsSet reports whether p names a program.
func (p Program) IsSet() bool { return len(p.Exec) > 0 || p.Sh != "" }
