package connector

import (
	"context"

	"weir/internal/base/glob"
	"weir/internal/connector/fileseries"
	"weir/topology"
)

// TapTraits are the properties of a tap that follow from its settings. Abilities has what it can do once it is open.
type TapTraits struct {
	Endless    bool // It never ends by itself.
	Suspends   bool // It ends, but its input does not. What is open then waits for the next run.
	Resumes    bool // It can continue from a stored position, so a crash loses nothing.
	Rereadable bool // A run can read it again from its start, and can tell whether it has changed.
	StableIDs  bool // A record that it reads again has the same ID, so sinks can drop the duplicate.
	Ordered    bool // Its records have one order. Otherwise only those of each partition have one.
	SkipsOld   bool // Without a position, it begins at the present end of its input.
	Commits    bool // It also stores its position outside weir, and may continue from there.

	// Spent says why a second run reads nothing, with the remedy; "" = it may find more.
	Spent string

	Sharable bool // The nodes of its role can divide it, if the role says that they see the same.
	Remote   bool // All nodes see the same, so it is always shared.
	Listens  bool // It listens on a port, which one machine has only once.
	Stdin    bool // It reads the standard input of the command.
	Unserved bool // No node serves it, since weir put brings its records.

	Messages   bool // Each request or entry is one record, and the role cannot cut them otherwise.
	Headers    bool // Its records have keys or headers, which a block would lose.
	Origin     bool // It knows where each line comes from.
	WholeFiles bool // It can make one record of each file.
	Follows    bool // It reads files that grow. Its blocks would end elsewhere when it reads them again.
	Journals   bool // Even its lines have stable IDs only by a journal in the data directory.
	Trickles   bool // Its lines come about one by one, and a sink should get them so.

	Program Program        // It reads what this prints.
	Jobs    *topology.Jobs // It reads the jobs in the cluster's log, which has these limits.
	File    string         // It reads this local file,
	Globs   []string       // or those that match these patterns,
	Objects []string       // or the objects that match these.

	Schedule topology.Schedule // It gets a job at these times.

	Brokers       []string // At these brokers,
	Topics        []string // it reads these topics,
	TopicPatterns []string // and those that match these regular expressions.

	// Size returns how many bytes it has to read, or 0 if that is not known. It may be nil.
	Size func() int64
}

// SinkTraits are the properties of a sink that follow from its settings.
type SinkTraits struct {
	Repeats   DuplicateRisk
	Stores    StorageUnit
	HoldsAcks bool // It collects records, and acks them much later than it takes them.
	Upserts   bool // A later line replaces an earlier one, so it needs its input in order.
	ByLine    bool // It names or encodes each line, so its output is not the bytes that it gets.
	ReadsJSON bool // It does so by the fields of the line.

	Stdout  bool    // It writes the standard output of the command.
	Posts   bool    // It makes a request of each record, also of a block.
	Results bool    // It gives each record to the submitter of its job.
	Locks   bool    // It holds a lock while it is open, so a node cannot open it twice.
	Program Program // It feeds this.

	// Clash says what several nodes of its role would share, with the remedy, as in "one stream: name it a-{node}"; "" = nothing.
	Clash string
	// Warning completes the sentence "role NAME ..." for lint; "" = none.
	Warning string

	// Delivered returns an error if the sink of a node has closed with acked records that nobody would find. It may be nil.
	Delivered func(node string) error
	// Stored lists the objects that fit Objects. It gives each address a text that changes when the object is written. It is nil
	// without Objects.
	Stored func(context.Context) (map[string]string, error)

	// These say where it writes. They may have placeholders, such as {node}.
	File       string // a file of lines
	Rotates    bool   // File or Objects names a series.
	Database   string // a file in another format
	Directory  string // gets a file for each record
	Objects    string // an address in an object store
	RecordName string // names the file or object of each record
	Sample     string // a path like those that it writes, to try patterns on
	Shown      string // for the summary of a run

	Brokers []string // At these brokers,
	Topic   string   // it writes this topic, which may have placeholders.
}

// IsHiddenFromGlob reports whether a tap with this word of a glob leaves out all files that fit the sink's name. One like {json:app}.jsonl also
// fits in-1.jsonl, so it counts only if the tap would read the file of any value.
func (t SinkTraits) IsHiddenFromGlob(word string) bool {
	if fileseries.HasField(t.File) && !t.Rotates {
		return fileseries.Series{Name: t.File}.Typical().Meets(glob.Regexp(word))
	}
	return t.File != "" && (t.Rotates || t.ByLine)
}

// WritesByteStream reports whether the sink writes one stream of bytes, which can equal the output of a program exactly.
func (t SinkTraits) WritesByteStream() bool { return t.Stdout || t.File != "" }

// DuplicateRisk says when a sink may store a record twice that it gets twice with the same ID.
type DuplicateRisk int

const (
	DuplicatesAfterAnyFailure DuplicateRisk = iota // also after a fault of its server
	DuplicatesAfterCrash                           // only after a node has died
	DuplicatesOnOtherNode                          // only if the record comes to another node of its role
	DuplicatesNever
)

// StorageUnit says what a sink makes of a record.
type StorageUnit int

const (
	StoresRecords  StorageUnit = iota // It takes each record as one thing, so by default it gets no blocks.
	StoresText                        // It writes the lines one after another, without keys and headers.
	StoresRows                        // It makes a row of each line, and names a line that fails by its number.
	StoresMessages                    // It makes a message of each line, with the key and headers of its record.
)

// A Program is a command line, or the text of sh -c.
type Program struct {
	Exec []string
	Sh   string
}

// IsSet reports whether there is a program.
func (p Program) IsSet() bool { return len(p.Exec) > 0 || p.Sh != "" }
