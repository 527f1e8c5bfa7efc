package callfilter

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"weir/internal/base/jsonl"
	"weir/internal/base/rawjson"
	"weir/internal/expr/jq"
	"weir/internal/expr/urltemplate"
)

const (
	// maxExcerptBytes is how much of a rejected response, and of the filter's error, a message shows.
	maxExcerptBytes = 200
	// maxRedactedBytes is how much of such a text is searched for secrets. The limit exceeds maxExcerptBytes, so that
	// truncation cannot leave the first half of a secret visible.
	maxRedactedBytes = 4 << 10
)

// errNotTrue means that a filter ran without an error, but gave false, null or no value.
var errNotTrue = errors.New("the filter is not true")

// Accept is the compiled key accept of a role. The filter's input depends on the response:
//
//   - Each JSON value of a response is a separate input, and all must pass.
//   - Any other text is a JSON string.
//   - A missing or blank response is null.
//
// An input passes if the filter gives at least one value, and none is false or null. The error for a rejected response
// has no class, so it counts as a failed attempt. An Accept is safe for concurrent use.
type Accept struct {
	filter
	secrets urltemplate.Secrets
}

// CompileAccept returns the Accept for a filter, or nil if the text is empty. Errors of its methods omit the secrets.
func CompileAccept(text string, secrets urltemplate.Secrets) (*Accept, error) {
	if text == "" {
		return nil, nil
	}
	a := &Accept{secrets: secrets}
	return a, a.compile("accept", text)
}

// Check validates the response to one line, document or file.
func (a *Accept) Check(ctx context.Context, response []byte) error {
	if jsonl.IsBlank(response) {
		return a.checkValue(ctx, []byte("null"), "a missing response")
	}
	values, isJSON := jsonl.Values(response)
	if !isJSON {
		text := rawjson.Sanitized.AppendEscaped([]byte{'"'}, bytes.TrimSuffix(response, []byte{'\n'}))
		values = [][]byte{append(text, '"')}
	}
	for _, value := range values {
		if err := a.checkValue(ctx, value, ""); err != nil {
			return err
		}
	}
	return nil
}

// CheckLines validates the joined responses to several lines. A text that is not JSON is checked line by line. If there
// are fewer than minResponses values or lines, one counts as missing.
func (a *Accept) CheckLines(ctx context.Context, text []byte, minResponses int) error {
	if responses, err := a.CheckEach(ctx, text); err != nil || responses >= minResponses {
		return err
	}
	return a.Check(ctx, nil)
}

// CheckEach validates each JSON value of text, or each line if it is not JSON, and returns how many there are.
func (a *Accept) CheckEach(ctx context.Context, text []byte) (int, error) {
	responses, isJSON := jsonl.Values(text)
	if !isJSON {
		responses = slices.DeleteFunc(bytes.Split(text, []byte{'\n'}), jsonl.IsBlank)
	}
	for _, response := range responses {
		if err := a.Check(ctx, response); err != nil {
			return 0, err
		}
	}
	return len(responses), nil
}

// checkValue runs the filter on one JSON value. The error shows the value, or description if that is not empty.
func (a *Accept) checkValue(ctx context.Context, value []byte, description string) error {
	err := a.run(ctx, value, func(outputs []jq.Value) error {
		if len(outputs) == 0 || slices.ContainsFunc(outputs, func(v jq.Value) bool { return !v.Truthy() }) {
			return errNotTrue
		}
		return nil
	})
	if err == nil {
		return nil
	}
	if description == "" {
		description = "the response " + a.excerpt(string(value))
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, errNotTrue):
		return errors.New("accept rejected " + description)
	}
	return fmt.Errorf("accept failed on %s: %s", description, a.excerpt(err.Error()))
}

// excerpt returns the start of text as one line, without secrets and control characters.
func (a *Accept) excerpt(text string) string {
	text = a.secrets.Redact(text[:min(len(text), maxRedactedBytes)])
	text = strings.Join(strings.FieldsFunc(text, func(c rune) bool { return c == ' ' || unicode.IsControl(c) }), " ")
	if len(text) > maxExcerptBytes {
		text = text[:maxExcerptBytes] + "…"
	}
	return strings.ToValidUTF8(text, "")
}
