package reasoncode

import (
	"fmt"
	"strings"
)

// This file is the only place that classifies weir's messages by their text. It serves nodes up to release 0.6.0, which
// send no codes, and the stored formats that have no field for one. The phrases below must therefore not change.

// OfIdleRole returns the code for a node's message about a role that is not running. sent is the code that came with
// the message, if any.
func OfIdleRole(sent Code, text string) Code {
	switch {
	case sent != "" || text == "":
		return sent
	case text == "its files are on their way":
		return AwaitingFiles
	case text == "it waits for the leader to place its state":
		return AwaitingPlacement
	case text == "it keeps state, which needs all nodes to run release 0.4.0 or later: upgrade the others":
		return NeedsUpgrade
	case strings.HasSuffix(text, ", and stands by"), strings.HasSuffix(text, ": this node takes over when that one is gone"):
		return Standby
	case strings.HasSuffix(text, " nodes that it began with"):
		return FixedNodeSet
	case strings.Contains(text, "no node sends the shipped files "), strings.Contains(text, "is alive has the shipped files "):
		return FilesUnavailable
	}
	return Other
}

// FailedRun returns the number of the scheduled run for which an older node could not start a role, or 0.
func FailedRun(text string) (number uint64) {
	_, _ = fmt.Sscanf(text, "it cannot start for run %d:", &number) // Any other text leaves the number at 0.
	return number
}

// OfPeerError returns the code for the error of a call to a peer. sent is the code that came with it, if any.
func OfPeerError(sent Code, text string) Code {
	switch {
	case sent != "":
		return sent
	case strings.Contains(text, "knows no call"):
		return UnknownCall
	case text == "no node has a data directory: start one of this cluster with --data-dir":
		return NoStorageNode
	}
	return Other
}

// RejectsField reports whether err is the response of a node whose release lacks the named field of a request. The
// name "" stands for any field.
func RejectsField(err error, name string) bool {
	return err != nil && strings.Contains(err.Error(), name+": unexpected property")
}

// OfStoredFailure returns the code for the reason of a pipeline's failure, which the Raft log stores as text.
func OfStoredFailure(text string) Code {
	if strings.Contains(text, "--from-start") {
		return NeedsFromStart
	}
	return Other
}

// InferredSchemaPhrase must appear in each message with the code InferredSchema, as in "the first rows gave it the
// type ...", because a dead letter stores only the message.
const InferredSchemaPhrase = "the first rows"

// InputTypePhrase replaces InferredSchemaPhrase in the message about a type that a sink has taken from its input.
const InputTypePhrase = "types: input gave it the type"

// OfDeadLetter returns the code for the stored reason of a dead letter.
func OfDeadLetter(text string) Code {
	if strings.Contains(text, InferredSchemaPhrase) || strings.Contains(text, InputTypePhrase) {
		return InferredSchema
	}
	return Other
}
