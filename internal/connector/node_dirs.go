package connector

import "weir/internal/connector/filetable"

// A NodeDir is a subdirectory of a node's data directory in which taps or sinks keep files. The registry in package kinds
// declares those of each kind. A full backup and --from-start take their lists from there.
type NodeDir struct {
	Name string
	// InBackup means that the Raft log is incomplete without these files. Except in FileTables, each role must then keep
	// them below Name/PIPELINE/ROLE. They are copied while the role runs, so it may only append to a file, replace it
	// atomically, or delete it.
	InBackup bool
}

var (
	// ReadHistories has the complete read histories of file taps, their lists of files, their journals, and the marks of roles.
	ReadHistories = NodeDir{Name: "ledgers", InBackup: true}
	// FileTables has a table of files for each pipeline.
	FileTables = NodeDir{Name: filetable.DirName, InBackup: true}
	// LegacyOutputNames has the hashes by which release 0.6.0 knew a sink's outputs.
	LegacyOutputNames = NodeDir{Name: "output-names"}
	// PostgresJournals only preserves the IDs of unacked rows, which a restore changes anyway.
	PostgresJournals = NodeDir{Name: "postgres"}
	// PendingUploads has objects whose records are not acked yet, and so are sent again after a restore. Only a run, which has no
	// backups, also holds acked rows there.
	PendingUploads = NodeDir{Name: "uploads"}
)
