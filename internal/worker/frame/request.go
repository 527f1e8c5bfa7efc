package frame

import (
	"bytes"
	"encoding/json"
	"maps"
	"strconv"
	"unicode/utf8"

	"weir/internal/base/rawjson"
	"weir/stream"
)

// request is the JSON form in which a program receives a record. The input of a merge role has only Parts.
type request struct {
	ID      uint64 `json:"id"`
	Attempt int    `json:"attempt"`
	Last    *bool  `json:"last,omitempty"`   // only if the role passes records in batches: whether this record is the last of its batch
	Pinned  bool   `json:"pinned,omitempty"` // only for a function; see give_back.go
	content
	Path      string `json:"path,omitempty"` // only for a function; see Attachment
	Directory string `json:"directory,omitempty"`
	Parts     []part `json:"parts,omitempty"`

	Table *SliceRequest `json:"table,omitempty"` // only for a function; see slices.go
}

// part is one input of a program that merges the branches of a fork.
type part struct {
	Role string `json:"role"` // the role that produced it
	content
}

// content is the body, key and headers of a record. Data that is not valid UTF-8 goes into the base64 fields.
type content struct {
	Body   *string           `json:"body,omitempty"`
	Body64 []byte            `json:"body64,omitempty"`
	Key    *string           `json:"key,omitempty"`
	Key64  []byte            `json:"key64,omitempty"`
	Header map[string]string `json:"header,omitempty"`

	Header64 map[string][]byte `json:"header64,omitempty"`
}

// writeRequest appends the line for a record to buf. last is the field of that name, and nil outside a batch. files may be
// nil.
func writeRequest(buf *bytes.Buffer, id uint64, r *stream.Record, last *bool, files *attachedFiles, isPinned bool) {
	if last == nil && files == nil && isSimpleRequest(r) {
		buf.Write(appendSimpleRequest(buf.AvailableBuffer(), id, r, isPinned))
		return
	}
	req := request{ID: id, Attempt: r.Attempt, Last: last, Pinned: isPinned}
	if r.Parts == nil {
		req.content = newContent(&r.Out)
	}
	if files != nil {
		if req.Path, req.Directory = files.Path, files.Directory; req.Path != "" {
			req.Body, req.Body64 = nil, nil
		}
	}
	for k := range r.Parts {
		req.Parts = append(req.Parts, part{r.Parts[k].From, newContent(&r.Parts[k].Out)})
	}
	enc := json.NewEncoder(buf)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(&req) // cannot fail for this type and a bytes.Buffer
}

// isSimpleRequest reports whether a record has nothing but text. Unicode's line separators are left to encoding/json,
// which escapes them, because some programs split their input there.
func isSimpleRequest(r *stream.Record) bool {
	return hasOnlyBody(r) && utf8.Valid(r.Body) &&
		!bytes.Contains(r.Body, []byte("\u2028")) && !bytes.Contains(r.Body, []byte("\u2029"))
}

func hasOnlyBody(r *stream.Record) bool { return r.Parts == nil && r.Key == nil && len(r.Header) == 0 }

// appendSimpleRequest is the fast path for encoding the request of such a record.
func appendSimpleRequest(dst []byte, id uint64, r *stream.Record, isPinned bool) []byte {
	dst = strconv.AppendUint(append(dst, `{"id":`...), id, 10)
	dst = strconv.AppendInt(append(dst, `,"attempt":`...), int64(r.Attempt), 10)
	if isPinned {
		dst = append(dst, `,"pinned":true`...)
	}
	return append(rawjson.Normal.AppendQuoted(append(dst, `,"body":`...), r.Body), "}\n"...)
}

func newContent(o *stream.Out) (c content) {
	c.Header, c.Header64 = splitHeadersByUTF8(o.Header)
	c.Body, c.Body64 = textOrBytes(o.Body)
	if o.Key != nil {
		c.Key, c.Key64 = textOrBytes(o.Key)
	}
	return c
}

// textOrBytes returns b as a string if it is valid UTF-8, and as bytes otherwise.
func textOrBytes(b []byte) (*string, []byte) {
	if !utf8.Valid(b) {
		return nil, b
	}
	s := string(b)
	return &s, nil
}

// splitHeadersByUTF8 separates the headers whose values are valid UTF-8 from the others.
func splitHeadersByUTF8(header map[string]string) (map[string]string, map[string][]byte) {
	var binary map[string][]byte
	for name, value := range header {
		if utf8.ValidString(value) {
			continue
		}
		if binary == nil {
			header, binary = maps.Clone(header), make(map[string][]byte)
		}
		delete(header, name)
		binary[name] = []byte(value)
	}
	return header, binary
}
