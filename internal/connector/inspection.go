package connector

import "context"

// An Inspection is what weir has found out about the input of a tap or the table of a sink before a run. Nodes exchange
// it as JSON.
type Inspection struct {
	// Missing names the input that the tap has read, and would not find again: it is gone, rotated away, shorter, or
	// replaced by other lines.
	Missing []string `json:"missing,omitempty"`
	// Reread names the replaced files that the tap will read from their start, and that may repeat rows which it has read.
	Reread []string `json:"reread,omitempty"`
	// HasNewInput is set if the tap is known to have something to read.
	HasNewInput bool `json:"-"`
	// Verified is set if Missing is known to be complete.
	Verified bool `json:"verified,omitempty"`

	// Changes is for the results of a data directory, so nodes do not exchange it.
	Changes InputChanges `json:"-"`

	// HasFiles is set if any file has a name that a file sink writes.
	HasFiles bool `json:"has_files,omitempty"`

	// Table describes the table of a sink for messages. It is "" for any other role.
	Table string `json:"table,omitempty"`
	// HasRows is set unless the table is known to be empty or absent. TableError says why the table could not be queried.
	HasRows    bool   `json:"has_rows,omitempty"`
	TableError string `json:"table_error,omitempty"`
}

// InputChanges describes how the files of a tap differ from those that it has read. Each list holds paths.
type InputChanges struct {
	// IsComplete is set if the tap has compared all its input. ListError says why it could not list that.
	IsComplete bool
	ListError  string
	// HasUnread is set unless the tap is known to have nothing to read.
	HasUnread bool
	// Revised lists the files that the tap reads again, or whose last line or event has grown since it was read.
	Revised []string
	// Misplaced lists the files with new lines that come before lines which were already read.
	Misplaced []string
	// Renamed lists the files that were read under another name.
	Renamed []string
	// Copied lists the files that the tap takes for new, although they start with the text of one that it no longer lists.
	// InputQuery.RereadOnly leaves it incomplete.
	Copied []string
	// Deleted is the part of Inspection.Missing that was neither changed in place, nor has only left the tap's pattern, and that
	// may have results.
	Deleted []string
	// Changed is the part of Revised that has lost text which the tap has read. Uncertain has those among them that may be new
	// input and no correction: they have fewer lines, or none of their first lines is left, or the tap has no sample of them.
	Changed, Uncertain []string
	// Versioned lists the paths at which the tap has read more than one version since it last started over.
	Versioned []string
	// Appended lists the files whose growth does not affect the record IDs of an interrupted pass over several files. It is sorted.
	Appended []string
	// Dropped replaces Inspection.Missing, Deleted and Versioned for a tap with `deleted: drop`.
	Dropped []string
	// MayLackInput is set unless the tap is known to find all that it has read. InputQuery.RereadOnly does not affect it.
	MayLackInput bool
	// Listed has all files that the tap would read in a first run. Unlisted says why some pattern has found no file, or may
	// have missed some.
	Listed   []string
	Unlisted string
	// NoMatch is the part of Unlisted that says which pattern has found no file.
	NoMatch string
	// InputNames has the value of {input} for each of Listed, if some sink of the tap needs it.
	InputNames []string
}

// DropMissing applies `deleted: drop`: the input that is gone was withdrawn, so no result may depend on it.
func (i *Inspection) DropMissing() {
	i.Changes.Dropped = append(i.Changes.Dropped, i.Missing...)
	i.Missing, i.Changes.Deleted, i.Changes.Versioned = nil, nil, nil
}

// Merge combines the inspections that two nodes have made of the same role.
func (i Inspection) Merge(other Inspection) Inspection {
	if other.HasRows {
		return other
	}
	i.Missing = append(i.Missing, other.Missing...)
	i.Reread = append(i.Reread, other.Reread...)
	i.HasFiles = i.HasFiles || other.HasFiles
	i.Verified = i.Verified && other.Verified
	return i
}

// An InputQuery asks a tap to compare what it has read with its present input.
type InputQuery struct {
	Dir string // the directory of the pipeline file
	// Progress lists the stored partitions, in the order in which they were last read.
	Progress []PartitionProgress
	// HistoryDirs lists the directories in which the readers of those partitions kept their own files.
	HistoryDirs []string
	// RereadOnly limits the result to the replaced files, for which only changed files must be read.
	RereadOnly bool
	// ChangedKey is the tap's key "changed".
	ChangedKey string
	// DeadLines returns the lines of the pipeline's dead letters. It may be nil, and is called at most once.
	DeadLines func() []DeadLine
}

// A DeadLine is a line that has become a dead letter, and so has no result.
type DeadLine struct {
	// File is "" if the dead letter does not name its file. It may be relative to the working directory of an earlier run.
	File string
	Text []byte
}

// An InputInspector is a PositionMigrator that can tell which input has changed since it was read.
type InputInspector interface {
	// InspectInput modifies nothing. If it fails or ctx ends, the result is not Verified.
	InspectInput(ctx context.Context, query InputQuery) Inspection
}
