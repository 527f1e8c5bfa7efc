package worker

import (
	"bytes"
	"encoding/json"
	"errors"
	"strconv"
	"unicode/utf8"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
)

// frameResponse is one line printed by a program in `mode: frame`. In that mode, weir sends each record to the program as
// a line of JSON with an ID, and the program responds with any number of JSON lines that repeat the ID. Each response
// carries an output (Body), or completes the record (Done), or both. A response with neither is a heartbeat: the program
// is still working on the record.
type frameResponse struct {
	ID     uint64            `json:"id"`
	Body   *string           `json:"body"`
	Body64 []byte            `json:"body64"` // an alternative to Body for binary data, in base64
	Key    *string           `json:"key"`    // key of the output; defaults to the record's
	Header map[string]string `json:"header"` // headers of the output; default to the record's
	Port   string            `json:"port"`
	Done   bool              `json:"done"`
	Drop   bool              `json:"drop"`   // with Done: under output: merge, do not pass the document on unchanged
	Error  *string           `json:"error"`  // fails the record, and completes it like Done
	Retry  bool              `json:"retry"`  // with Error: retry later, without counting an attempt
	Poison bool              `json:"poison"` // with Error: make the record a dead letter immediately
	Split  bool              `json:"split"`  // with Error: any record of the batch may be the cause, so bisect it
}

// parseFrameResponse parses a line that a program in `mode: frame` has printed.
func parseFrameResponse(text []byte) (*frameResponse, error) {
	if resp := parseSimpleResponse(text); resp != nil {
		return resp, nil
	}
	return decodeFrameResponse(text)
}

// parseSimpleResponse is the fast path for a valid response that has no fields but id, body and done. It takes a fifth
// of the time of decodeFrameResponse, and returns nil for any other input.
//
// Without it, a run whose Perl program prints one field of each line takes 1.2 times the CPU time.
func parseSimpleResponse(text []byte) *frameResponse {
	if len(text) == 0 || text[0] != '{' || !jsonl.Valid(text) {
		return nil
	}
	var resp frameResponse
	for name, value := range fieldpath.Members(text) {
		switch {
		case string(name) == "id" && resp.ID == 0:
			id, err := strconv.ParseUint(string(value), 10, 64)
			if resp.ID = id; err != nil || id == 0 {
				return nil
			}
		// FixUnicode changes a string only if it has invalid UTF-8 or an unpaired surrogate. Such a string is left to
		// decodeFrameResponse, which rejects it.
		case string(name) == "body" && resp.Body == nil && value[0] == '"' && bytes.Equal(jsonl.FixUnicode(value), value):
			resp.Body = new(string(fieldpath.AppendUnquoted(make([]byte, 0, len(value)), value)))
		case string(name) == "done" && !resp.Done && string(value) == "true":
			resp.Done = true
		default:
			return nil
		}
	}
	return &resp
}

// decodeFrameResponse decodes and validates any response. Its error describes what is wrong with an invalid one.
func decodeFrameResponse(text []byte) (*frameResponse, error) {
	if !utf8.Valid(text) {
		return nil, errors.New("it is not UTF-8: other bytes go into body64")
	}
	var resp frameResponse
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&resp); err != nil {
		return nil, jsonl.DescribeDecodeError(err)
	}
	// encoding/json tolerates duplicate keys, keys in the wrong case and unpaired surrogates, so check for those separately. The
	// check needs an object, whereas Decode also accepts the text "null".
	if bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) {
		if err := checkStrictJSON(text[:dec.InputOffset()]); err != nil {
			return nil, err
		}
	}
	switch {
	case len(bytes.TrimSpace(text[dec.InputOffset():])) > 0:
		return nil, errors.New("there is more than one value in the line")
	case resp.Body != nil && resp.Body64 != nil:
		return nil, errors.New("it has body and body64")
	case resp.Body == nil && resp.Body64 == nil && (resp.Key != nil || resp.Header != nil || resp.Port != ""):
		return nil, errors.New("it has a key, header or port and no body")
	case resp.Error == nil && (resp.Retry || resp.Poison):
		return nil, errors.New("it has retry or poison and no error")
	case resp.Error != nil && (resp.Body != nil || resp.Body64 != nil):
		return nil, errors.New("it has a body and an error")
	case resp.Drop && (!resp.Done || resp.Body != nil || resp.Body64 != nil || resp.Error != nil):
		return nil, errors.New("it has drop, which needs done, and neither a body nor an error")
	case resp.Split && (resp.Error == nil || resp.Retry || resp.Poison):
		return nil, errors.New("it has split, which needs an error, and neither retry nor poison")
	case resp.Retry && resp.Poison:
		return nil, errors.New("it has retry and poison")
	}
	return &resp, nil
}
