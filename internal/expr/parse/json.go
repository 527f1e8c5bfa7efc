package parse

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
)

// jsonFormat parses a line that already is a JSON object. It validates and compacts the object.
type jsonFormat struct{}

// appendMembers appends the members of the object in line to dst. The caller turns them into an object again.
func (jsonFormat) appendMembers(_ context.Context, dst, line []byte) ([]byte, error) {
	out := bytes.NewBuffer(dst)
	if err := json.Compact(out, line); err != nil {
		return nil, fmt.Errorf("not JSON: %w", err)
	}
	if out.Bytes()[len(dst)] != '{' {
		return nil, fmt.Errorf("not a JSON object: %s", quoteExcerpt(line))
	}
	// Other formats write a comma before each member, and the caller, Parser.Append, overwrites the first comma with '{'
	// and adds the '}'. The opening brace can therefore stay in place of that comma, but the closing one must go.
	return out.Bytes()[:out.Len()-1], nil
}
