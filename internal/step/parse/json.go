package parse

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"unicode/utf8"
)

// jsonFormat parses a line that already is a JSON object. It validates and compacts the object, and replaces
// invalid UTF-8 with U+FFFD.
type jsonFormat struct{}

func (jsonFormat) appendMembers(_ context.Context, dst, line []byte) ([]byte, error) {
	if !utf8.Valid(line) {
		line = bytes.ToValidUTF8(line, []byte("\uFFFD"))
	}
	out := bytes.NewBuffer(dst)
	if err := json.Compact(out, line); err != nil {
		return nil, fmt.Errorf("not JSON: %w", err)
	}
	if out.Bytes()[len(dst)] != '{' {
		return nil, fmt.Errorf("not a JSON object: %s", quoteExcerpt(line))
	}
	// Drop the closing brace, which Parser.Append adds. The opening brace stands in for the comma that other formats
	// write before the first member.
	return out.Bytes()[:out.Len()-1], nil
}
