// Package formatversion lists the versions of weir's stored formats, and what each release has changed in them.
//
// Whatever a release has stored opens in every later one. internal/compat tests that with the data of each release.
//
//	release  first stored                          code that reads what was stored before
//	0.1.0    data directory, Raft log, journals
//	0.2.0    jobs and tokens
//	0.3.0    backups, read histories               consensus/state (feature version 0), internal/whole (no checksums)
//	0.4.0    keyed stores, backlogs, schedules     connector/file/read/inputfile/legacy_json.go, connector/postgres (short positions)
//	0.5.0    stored plans and responses            plan/rerun/unfinished.go (hashes of plans), node/internal/runner/sink_file.go
//	0.6.0    file references                       internal/worker/remember/request_key.go (keys of responses)
//	0.7.0    tables of files, full backups         connector/file/perrecord/name_claims_legacy.go
//	0.8.0    marked documents                      stream/internal/journal/journal.go, node/internal/inject/inject.go (no marks)
//	0.9.0    patched histories                     connector/file/read/readhistory (separate files), connector/file/write (manifests of version 1)
//	0.10.0   provenance                            plan/rerun/findings.go (results without one)
//	0.11.0   slices, {input} and publications      plan/rerun/edits.go (versions of roles), internal/dead/replaced.go
//	0.12.0   what roles have read                  plan/rerun/edits.go and run/datadir/responses_reads.go (mentioned files)
//	         stamps of published files             connector/file/publish (LegacyStamp), connector/file/perinput/withheld.go
//	0.13.0   documents with buffers                internal/worker/remember/request_key.go (keys of requests with lists)
//	         owners of S3 objects                  connector/file/publish (objects without a mark)
//
// A change that only adds a field or a file keeps the version of its format. Any other gets a new version here, and
// the old form is converted once, when it is opened. Two kinds of data cannot be converted then:
//
//   - The entries of a Raft log, because a voter does not know which of its last ones are committed. They are replayed
//     under their feature version, and the leader raises that before its first new command.
//   - Positions and journals, which count bytes and records under the parser that made them. They keep that parser until
//     their input is read.
package formatversion

// The versions of files. A release rejects a file of a later version.
const (
	// DataDir is the version of a node's data directory, in node.json.
	DataDir = 1
	// RaftStore is the version of the file "log". The State in it has a feature version of its own.
	RaftStore = 1
	// DeadLetters is the version of dead.db.
	DeadLetters = 1
	// DedupSet is the version of a sink's stored set of record IDs.
	DedupSet = 1
	// Backup is the version of a backup file, apart from the State in it.
	Backup = 1
	// FullBackup is the version in the first line of a full backup.
	FullBackup = "1"
	// ResponseStore is the version of the keys and values of stored responses and output journals.
	ResponseStore = "1"

	// Defaults numbers the sets of defaults that a plan writes into roles. A stored plan has 0 if it lacks those of 0.12.0,
	// 1 if it lacks the key "windows" of Kafka taps, and 2 if it lacks only the key "types" of CSV taps.
	Defaults = 3

	// PositionsInline is the version of a positions file whose claims include their read histories.
	PositionsInline = 1
	// PositionsDetached (0.9.0) has large read histories in a delta.File of their own.
	PositionsDetached = 2
)

// The feature versions of the Raft log and the replicated state. Version 0 is the behavior of release 0.2.0. A cluster
// adopts a version above Baseline only when it first uses one of its features.
const (
	// Baseline (0.3.0) adds read histories, compressed edges, role settings, shipped programs and rotation of the secret.
	Baseline = 1
	// Ejections (0.4.0) move the keys of a role off an unhealthy node.
	Ejections = 2
	// Shards (0.4.0) hold the replicated state of roles.
	Shards = 3
	// Backlogs (0.4.0) hold waiting jobs. Schedules came with them.
	Backlogs = 4
	// ResponseCache (0.5.0) is the shard for the responses of roles with `remember`.
	ResponseCache = 5
	// JobIDs (0.5.0) outlast their jobs, and a job can replace another with the same ID.
	JobIDs = 5
	// JobReserves (0.5.0) give each pipeline space for jobs that no other can use up.
	JobReserves = 5
	// RetiredPartitions (0.5.0) keep the positions of input that has disappeared.
	RetiredPartitions = 5
	// HistoryPatches (0.9.0) change a read history by a patch, and large histories are stored apart from the State.
	HistoryPatches = 6

	// NewestFeature is the highest feature version that this release supports.
	NewestFeature = HistoryPatches
)
