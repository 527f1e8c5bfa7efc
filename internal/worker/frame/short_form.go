package frame

// Quoting a body and parsing its frame cost more than a small function does. The usual request to a runner, and the usual
// response, therefore have a short form, which is a plus sign and the body as it is:
//
//	request   {"id":ID,"attempt":1,"body":BODY}    ID follows that of the previous request
//	response  {"id":ID,"body":BODY,"done":true}    ID follows that of the previous response
//
// A runner can handle many such lines as one block, while each remains a record with its own attempts and deadline.

import (
	"bytes"
	"errors"
	"unicode/utf8"

	"weir/stream"
)

const shortFormPrefix = '+'

// hasShortForm reports whether the request for r needs no field but the body.
func hasShortForm(r *stream.Record) bool {
	return r.Attempt == 1 && hasOnlyBody(r) && bytes.IndexByte(r.Body, '\n') < 0 && utf8.Valid(r.Body)
}

func writeShortRequest(buf *bytes.Buffer, r *stream.Record) {
	buf.WriteByte(shortFormPrefix)
	buf.Write(r.Body)
	buf.WriteByte('\n')
}

// parseShortResponse parses a line that starts with shortFormPrefix. The result uses the memory of line.
func parseShortResponse(line []byte, previousID uint64) (response, error) {
	if !utf8.Valid(line) {
		return response{}, errors.New("it is not UTF-8")
	}
	return response{ID: previousID + 1, Done: true, text: line[1:]}, nil
}
