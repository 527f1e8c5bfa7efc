package reasoncode

import "strings"

// This file is the only place that classifies weir's messages by their text. It serves the stored formats that have no
// field for a code. The phrases below must therefore not change.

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
