// Package recordconv converts records between the form that roles see, and the forms in which the data path sends, counts,
// stores and quotes them. Its functions are pure.
package recordconv

import (
	"bytes"
	"maps"

	"weir/internal/record/docbuffer"
	"weir/internal/record/document"
	"weir/internal/record/fileref"
	"weir/stream"
	"weir/stream/wire"
)

// Append appends rec, which the role from has sent, in the form in which a handler sees it. It fills the element in
// place, because copying a Record shows up in CPU profiles.
func Append(records []stream.Record, rec *wire.Record, from string) []stream.Record {
	records = append(records, stream.Record{})
	r := &records[len(records)-1]
	r.ID.Source, r.ID.Gen, r.ID.Seq, r.ID.Path = rec.Source, rec.Gen, rec.Seq, rec.Path
	r.From, r.Attempt, r.Overtakes = from, int(rec.Attempt), rec.Overtakes
	// Repeated means that a handler may have seen the record before: it failed, may have crashed a node, or lost its
	// link.
	r.Repeated = rec.Attempt > 1 || rec.Suspect || rec.Lineage.Redelivered
	if r.Body, r.Key = rec.Body, rec.Key; rec.Header != nil {
		r.Header = rec.Header
	}
	return records
}

// MarkedHeader returns the record's headers, with a mark if it is a JSON document, and without one that it has inherited
// from another body.
func MarkedHeader(o *stream.Out) map[string]string {
	if o.IsFile() {
		return o.Header
	}
	return document.Mark(o.Body, o.Header, "")
}

// Pack returns an output in the form in which it is sent or stored, with its buffers in its body.
func Pack(o stream.Out) stream.Out {
	if o.Buffers != nil {
		o.Body, o.Header = docbuffer.Pack(o.Body, o.Header, o.Buffers)
		o.Buffers = nil
	}
	return o
}

// CountedBytes returns the size of the record for statistics, which count the newline after text.
func CountedBytes(o *stream.Out) uint64 {
	if o.IsFile() {
		return uint64(fileref.Size(o.Header, o.Body))
	}
	return uint64(len(o.Body)+o.Buffers.Bytes()) + 1
}

// JoinParts flattens a merged record for use as a dead letter. The result has the bodies of all parts, separated by
// newlines, and the headers of the first part.
func JoinParts(r stream.Record) stream.Record {
	if len(r.Parts) > 0 {
		bodies := make([][]byte, len(r.Parts))
		for i, p := range r.Parts {
			var buffers *docbuffer.Set // of a part that no handler has got
			bodies[i], _, buffers = docbuffer.Unpack(p.Body, p.Header)
			r.Buffers = r.Buffers.With(buffers).With(p.Buffers)
		}
		r.Body, r.Header, r.Parts = bytes.Join(bodies, []byte{'\n'}), docbuffer.Unmark(r.Parts[0].Header), nil
	}
	return r
}

// HeaderFrom is the record header that tells a merge which role produced a replayed part (Record.From). A merge normally
// learns that from the link on which the part arrives. A replayed part, however, comes straight from the store of dead
// letters, so its link names no upstream role.
const HeaderFrom = "weir-from"

// RestoreFrom restores the From field of a replayed part from HeaderFrom, and removes that header.
func RestoreFrom(r *stream.Record) {
	from, has := r.Header[HeaderFrom]
	if r.From != "" || !has {
		return
	}
	r.From, r.Header = from, maps.Clone(r.Header)
	delete(r.Header, HeaderFrom)
	if len(r.Header) == 0 {
		r.Header = nil
	}
}

// HeaderWithFrom returns the headers of a part with HeaderFrom added, unless that would exceed the size limit.
func HeaderWithFrom(r *stream.Record) map[string]string {
	rec := wire.Record{Header: map[string]string{HeaderFrom: r.From}}
	maps.Copy(rec.Header, r.Header)
	if rec.Check() != nil { // the headers are too large
		return r.Header
	}
	return rec.Header
}
