package worker

import (
	"bytes"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"unicode/utf8"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
)

// frameAnswer is a line that a frame program prints: an output, the end of a record, or both. With neither it says that the
// program works on the record.
type frameAnswer struct {
	ID     uint64            `json:"id"`
	Body   *string           `json:"body"`
	Body64 []byte            `json:"body64"`
	Key    *string           `json:"key"`    // of the output; none: the record's
	Header map[string]string `json:"header"` // likewise
	Port   string            `json:"port"`
	Done   bool              `json:"done"`
	Error  *string           `json:"error"` // ends the record too
	Retry  bool              `json:"retry"`
	Poison bool              `json:"poison"`
}

// parseAnswer reads a line that a frame program has printed.
func parseAnswer(text []byte) (*frameAnswer, error) {
	if a := usualAnswer(text); a != nil {
		return a, nil
	}
	return decodeFrame(text)
}

// usualAnswer is decodeFrame for a valid answer that has nothing but an id, a body and done, in a fifth of the time. It returns nil for
// any other.
func usualAnswer(text []byte) *frameAnswer {
	if len(text) == 0 || text[0] != '{' || !jsonl.Valid(text) {
		return nil
	}
	var a frameAnswer
	for name, value := range fieldpath.Members(text) {
		switch {
		case string(name) == "id" && a.ID == 0:
			id, err := strconv.ParseUint(string(value), 10, 64)
			if a.ID = id; err != nil || id == 0 {
				return nil
			}
		case string(name) == "body" && a.Body == nil && value[0] == '"' && bytes.Equal(jsonl.FixUnicode(value), value):
			a.Body = new(string(fieldpath.AppendUnquoted(make([]byte, 0, len(value)), value)))
		case string(name) == "done" && !a.Done && string(value) == "true":
			a.Done = true
		default:
			return nil
		}
	}
	return &a
}

// decodeFrame reads any answer, and says what is wrong with one.
func decodeFrame(text []byte) (*frameAnswer, error) {
	if !utf8.Valid(text) {
		return nil, errors.New("it is not UTF-8: other bytes go into body64")
	}
	var a frameAnswer
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&a); err != nil {
		return nil, errors.New(strings.TrimPrefix(err.Error(), "json: "))
	}
	if bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) { // not null
		if err := strict(text[:dec.InputOffset()]); err != nil {
			return nil, err
		}
	}
	switch {
	case len(bytes.TrimSpace(text[dec.InputOffset():])) > 0:
		return nil, errors.New("there is more than one value in the line")
	case a.Body != nil && a.Body64 != nil:
		return nil, errors.New("it has body and body64")
	case a.Body == nil && a.Body64 == nil && (a.Key != nil || a.Header != nil || a.Port != ""):
		return nil, errors.New("it has a key, header or port and no body")
	case a.Error == nil && (a.Retry || a.Poison):
		return nil, errors.New("it has retry or poison and no error")
	case a.Error != nil && (a.Body != nil || a.Body64 != nil):
		return nil, errors.New("it has a body and an error")
	case a.Retry && a.Poison:
		return nil, errors.New("it has retry and poison")
	}
	return &a, nil
}
