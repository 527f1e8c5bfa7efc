package frame

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"weir/internal/base/jsonl"
	"weir/internal/base/rawjson"
	"weir/internal/record/docbuffer"
	"weir/internal/worker/calls"
	"weir/internal/worker/proc"
	"weir/stream"
)

// response is one line that a program has printed. It carries an output (Body), or completes the record (Done), or both.
// A response with neither is a heartbeat: the program is still working on the record.
type response struct {
	ID     uint64            `json:"id"`
	Body   *string           `json:"body"`   // only for the decoder, which moves it to text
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
	// Bug is sent with Error by the runner of a function whose code has an undefined name. It stops the run.
	Bug bool `json:"bug"`
	// Concurrent is sent by the runner of a function that has turned out to be async. See Protocol.IsSequential.
	Concurrent bool `json:"concurrent"`

	text    []byte         // the value of the field body, or nil if there is none
	buffers *docbuffer.Set // those of the section before it
}

// parseResponse parses a line that a program in `mode: frame` has printed. The result may use the memory of scratch.
func parseResponse(text, scratch []byte) (*response, error) {
	if resp := parseSimpleResponse(text, scratch); resp != nil {
		return resp, nil
	}
	return decodeResponse(text)
}

// parseSimpleResponse is the fast path for a valid response that has no fields but id, body and done, and no white space
// but a blank after a colon or a comma. It reads the text once, and returns nil for any other input.
func parseSimpleResponse(text, scratch []byte) *response {
	var resp response
	scanner := responseScanner{text}
	for hasField := scanner.skip("{"); hasField; hasField = scanner.skip(",") {
		isValid := false
		switch {
		case resp.ID == 0 && scanner.skip(`"id":`):
			resp.ID = scanner.readID()
			isValid = resp.ID != 0
		case resp.text == nil && scanner.skip(`"body":`):
			resp.text = scanner.readString(scratch)
			isValid = resp.text != nil
		case !resp.Done && scanner.skip(`"done":`):
			resp.Done = scanner.skip("true")
			isValid = resp.Done
		}
		if !isValid {
			return nil
		}
		if string(scanner.rest) == "}" {
			return &resp
		}
	}
	return nil
}

// responseScanner reads the tokens of a simple response.
type responseScanner struct{ rest []byte }

// skip consumes token and an optional blank, and reports whether token was next.
func (s *responseScanner) skip(token string) bool {
	if len(s.rest) <= len(token) || string(s.rest[:len(token)]) != token {
		return false
	}
	if s.rest = s.rest[len(token):]; s.rest[0] == ' ' {
		s.rest = s.rest[1:]
	}
	return true
}

// readID consumes a positive integer, or returns 0.
func (s *responseScanner) readID() uint64 {
	end := 0
	for end < len(s.rest) && '0' <= s.rest[end] && s.rest[end] <= '9' {
		end++
	}
	id, err := strconv.ParseUint(string(s.rest[:end]), 10, 64)
	if err != nil || s.rest[0] == '0' {
		return 0
	}
	s.rest = s.rest[end:]
	return id
}

// readString consumes a JSON string of valid Unicode and decodes it into scratch, or returns nil.
func (s *responseScanner) readString(scratch []byte) []byte {
	text, isQuoted := bytes.CutPrefix(s.rest, []byte{'"'})
	if !isQuoted || !utf8.Valid(text) {
		return nil
	}
	value := slices.Grow(scratch[:0], len(text))
	for {
		end := rawjson.PlainLength(text)
		for end < len(text) && text[end] >= ' ' && text[end] != '"' && text[end] != '\\' { // text that is not ASCII
			end++
		}
		value = append(value, text[:end]...)
		switch text = text[end:]; {
		case len(text) < 2 || text[0] < ' ':
			return nil
		case text[0] == '"':
			s.rest = text[1:]
			return value
		case text[1] == '"': // the most frequent escape, since most bodies are JSON
			value = append(value, '"')
			text = text[2:]
		default:
			r, size := rawjson.DecodeEscape(text)
			if r == utf8.RuneError || size == 2 && strings.IndexByte(`\/bfnrt`, text[1]) < 0 {
				return nil
			}
			value = utf8.AppendRune(value, r)
			text = text[size:]
		}
	}
}

// decodeResponse decodes and validates any response. Its error describes what is wrong with an invalid one.
func decodeResponse(text []byte) (*response, error) {
	if !utf8.Valid(text) {
		return nil, errors.New("it is not UTF-8: other bytes go into body64")
	}
	var resp response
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
	if resp.Body != nil {
		resp.text, resp.Body = []byte(*resp.Body), nil
	}
	return &resp, nil
}

// toError converts the error fields of a response into the record's error. name is the program's name.
func (resp *response) toError(name string) error {
	err := calls.SingleRecordError(name + ": " + truncateMessage(*resp.Error))
	switch {
	case resp.Retry:
		return stream.Retry(0, err) // 0 lets the sender choose the delay
	case resp.Poison:
		return stream.Poison(err)
	case resp.Split:
		return errors.New(string(err))
	}
	return err
}

// truncateMessage shortens a program's error text to the length that an error may carry.
func truncateMessage(s string) string {
	if len(s) <= proc.MaxErrorTextBytes {
		return s
	}
	return strings.ToValidUTF8(s[:proc.MaxErrorTextBytes], "") + "…"
}
