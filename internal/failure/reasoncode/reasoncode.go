// Package reasoncode classifies errors and status messages, so that no decision depends on their wording.
//
// An error gets its Code where it is created, and the code travels next to the message in reports and responses.
// stored.go recovers the code of a message that is stored without one.
package reasoncode

import (
	"errors"
	"fmt"
)

// Code identifies a reason. Its values are part of the protocol between nodes. The zero value means that there is no
// reason.
type Code string

// Other is the code of every reason that needs no special treatment.
const Other Code = "other"

// Reasons why a role is not running on a node that serves it.
const (
	AwaitingFiles     Code = "awaiting_files"     // The pipeline's shipped files have not reached the node, or not loaded, yet.
	Building          Code = "building"           // The node is building the environment of the pipeline's project.
	AwaitingPlacement Code = "awaiting_placement" // The leader has not chosen the nodes for the role's state yet.
	Standby           Code = "standby"            // The role runs elsewhere, and the node may take it over later.
	FixedNodeSet      Code = "fixed_node_set"     // The role keeps the nodes that it started with.
	FilesUnavailable  Code = "files_unavailable"  // No peer provides the pipeline's shipped files.
)

// Reasons why an operation has failed.
const (
	NeedsFromStart Code = "needs_from_start" // The message names --from-start as a remedy.
	InferredSchema Code = "inferred_schema"  // A line does not fit the columns that a sink has inferred.
	InvalidInput   Code = "invalid_input"    // A tap has skipped input that it cannot turn into a record.
	NoStorageNode  Code = "no_storage_node"  // The peer does not store dead letters.
)

// IsPermanent reports whether waiting cannot make a role run on the node that reports c. The zero code means that the
// role is running.
func IsPermanent(c Code) bool {
	return c != "" && c != AwaitingFiles && c != Building && c != AwaitingPlacement && c != Standby
}

// IsNodeFault reports whether somebody has to fix the node that reports c before a role can run there.
func IsNodeFault(c Code) bool { return IsPermanent(c) && c != FixedNodeSet }

type codedError struct {
	error
	code Code
}

func (e *codedError) Unwrap() error { return e.error }

// Wrap attaches a code to err, which must not be nil. The message stays the same.
func Wrap(code Code, err error) error { return &codedError{err, code} }

// Errorf is fmt.Errorf with a code.
func Errorf(code Code, format string, args ...any) error {
	return Wrap(code, fmt.Errorf(format, args...))
}

// Of returns the outermost code in err's chain, or Other.
func Of(err error) Code {
	if coded, ok := errors.AsType[*codedError](err); ok {
		return coded.code
	}
	return Other
}
