package tap

import (
	"bytes"
	"fmt"

	"weir/internal/jsonl"
)

// shapeError says that an input is in a form that cannot be cut into its records. Reading again does not help (exit 65).
type shapeError struct{ error }

// ExitCode is EX_DATAERR of sysexits.h.
func (shapeError) ExitCode() int { return 65 }

// checkJSON refuses a file that is no JSON Lines at its start, where each line would become a dead letter.
func (r *reader) checkJSON(pending []byte) error {
	if !r.json || len(pending) == 0 {
		return nil
	}
	name, offset := r.src.at()
	if offset != 0 {
		return nil
	}
	if why := jsonl.Unfit(pending); why != "" {
		return shapeError{fmt.Errorf("%s %s", name, why)}
	}
	if most := r.rule.recordMax; len(pending) > most && jsonl.IsList(pending) && bytes.IndexByte(pending[:most+1], '\n') < 0 {
		return shapeError{fmt.Errorf("%s is a JSON array of more than %d bytes, not JSON Lines: convert it first, as with jq -c '.[]'", name, most)}
	}
	return nil
}
