package parse

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"unicode/utf8"
)

// object is a JSON object.
type object struct{}

func (object) appendMembers(_ context.Context, dst, line []byte) ([]byte, error) {
	if !utf8.Valid(line) {
		line = bytes.ToValidUTF8(line, []byte("\uFFFD"))
	}
	out := bytes.NewBuffer(dst)
	if err := json.Compact(out, line); err != nil {
		return nil, fmt.Errorf("not JSON: %w", err)
	}
	if out.Bytes()[len(dst)] != '{' {
		return nil, fmt.Errorf("not a JSON object: %s", shown(line))
	}
	return out.Bytes()[:out.Len()-1], nil // The opening brace has the place of the first comma.
}
