package stream

import "fmt"

// The ports that weir itself emits at.
const (
	// PortDead is the port through which dead letters leave a role.
	PortDead = "dead"
	// PortErr is the port for the lines that a program writes to stderr. If no edge starts there, the lines are
	// discarded.
	PortErr = "err"
)

// The headers of a record that leaves through PortDead. A handler may also set HeaderReason on an output, to explain
// why that output is a dead letter.
const (
	HeaderReason   = "weir-reason"
	HeaderRole     = "weir-role"
	HeaderAttempts = "weir-attempts"
)

// Letter is a dead letter: a record that its role cannot handle, together with the reason.
type Letter struct {
	Pipeline, Role string // the role that failed
	Record         Record // valid only during the call that receives the Letter
	Reason         string
	Cause          error  // the error whose text is Reason, or nil if there is only the text
	Stderr         string // the end of the program's stderr

	// Fork names the fork that the record belongs to, if it failed between a fork and its merge. SequencePath is the
	// record's position within that fork. A dead letter of the merge itself has no SequencePath.
	Fork         string
	SequencePath []byte
	// Part is set if the record has not failed itself, but is the output of one branch of a fork whose other branch has. The
	// merge named by Role stores it like a dead letter, so that a replay of the failed branch can complete the merge.
	Part bool
}

// FailedLine is a line of a record that has failed permanently, so that retrying would not help.
type FailedLine struct {
	Index  int               // line index in the record, from 0; determines the dead letter's ID
	Body   []byte            // without the newline; the entire body if the record is a file
	Header map[string]string // added to the record's headers in the dead letter; with Original, "" removes one
	Err    error             // the reason, which should identify the line
	// Original, if not nil, is stored instead of Body. It is the line before an earlier role has shortened it.
	Original []byte
}

// FailedLines is an error that a [Sink] wraps with [Poison], which marks an error as the fault of the data, to
// report that it has stored a block except for these lines. Each line becomes a separate dead letter. Err need
// not identify the line here, because the location is added to the dead letter's reason.
type FailedLines []FailedLine

func (lines FailedLines) Error() string {
	if len(lines) == 0 {
		return "no line has failed"
	}
	return fmt.Sprintf("line %d of the record: %v", lines[0].Index+1, lines[0].Err)
}
