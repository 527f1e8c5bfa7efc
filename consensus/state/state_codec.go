package state

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
)

// This file encodes a State for storage and for transfer between nodes. Job backlogs can reach gigabytes, so they are
// streamed in binary instead of being embedded in JSON. An encoded State consists of:
//
//  1. a header: one line of JSON with the rest of the State, and a list of the sections that follow;
//  2. one binary section for each pipeline's Backlog of waiting jobs;
//  3. one binary section for each pipeline's JobIDs: the IDs of past jobs, by which a repeated submission is detected.
//
// A State without sections is encoded as plain JSON, which even the releases that predate sections can read.
//
// Despite their names, StreamBacklogs, BacklogsHash and BacklogBytes cover both kinds of section.

const (
	// maxHeaderBytes is the maximum size of the JSON header, which includes the jobs that are being processed. Below
	// feature version 5, the header fits into one message between nodes. From that version on, each pipeline has
	// additional space that is reserved for such jobs, and all pipelines together can add up to 80 MiB.
	maxHeaderBytes = 128 << 20
	// ioChunkBytes is the size of the reads and writes in which a State is streamed.
	ioChunkBytes = 64 << 10
)

// EncodedBytesLimit returns the maximum size of an encoded State. Later releases may raise it.
func EncodedBytesLimit() int64 {
	// The terms are for the header, the Backlog sections and the JobIDs sections.
	return maxHeaderBytes + maxTotalBacklogBytes + maxPastJobs*pastJobBytes
}

// stateHeader is the JSON header of an encoded State.
type stateHeader struct {
	State
	Backlogs []sectionRef `json:"backlogs,omitempty"`
	IDs      []sectionRef `json:"job_ids,omitempty"`
}

// sectionRef announces a binary section, by its pipeline and its checksum.
type sectionRef struct {
	Pipeline string `json:"pipeline"`
	Sum      uint64 `json:"sum"` // the section's checksum, named checksumSum there because it adds up those of its jobs
}

// Encoded is a State that is ready to be written. It refers to the State's backlogs, and does not copy them.
type Encoded struct {
	Head []byte // the JSON header

	sections  []binarySection
	checksums []uint64 // one for each section
}

// binarySection is a Backlog or a JobIDs.
type binarySection interface {
	io.WriterTo
	EncodedSize() int64
}

// Encode prepares s for writing. It encodes only the header, so its cost does not depend on the size of the backlogs.
func Encode(s *State) (*Encoded, error) {
	e := new(Encoded)
	h := stateHeader{State: *s}
	h.Pipelines = slices.Clone(s.Pipelines)
	for i := range h.Pipelines {
		p := &h.Pipelines[i]
		if b := p.backlog(); b != nil {
			e.sections = append(e.sections, b)
			e.checksums = append(e.checksums, b.checksumSum)
			h.Backlogs = append(h.Backlogs, sectionRef{p.Name, b.checksumSum})
			p.Jobs = new(*p.Jobs)
			p.Jobs.Backlog = nil
		}
	}
	for i := range h.Pipelines {
		p := &h.Pipelines[i]
		ids := p.jobIDs()
		if ids != nil {
			e.sections = append(e.sections, ids)
			e.checksums = append(e.checksums, ids.checksumSum)
			h.IDs = append(h.IDs, sectionRef{p.Name, ids.checksumSum})
			p.Jobs = new(*p.Jobs)
			p.Jobs.IDs = nil
		}
	}
	text, err := json.Marshal(&h)
	if err != nil {
		return nil, fmt.Errorf("encode state: %w", err)
	}
	if len(text) >= maxHeaderBytes {
		return nil, fmt.Errorf("encode state: it holds %d bytes; the limit is %d", len(text), maxHeaderBytes)
	}
	e.Head = text
	if len(e.sections) > 0 {
		e.Head = append(text, '\n')
	}
	return e, nil
}

// Size returns the number of bytes that Stream writes.
func (e *Encoded) Size() int64 {
	size := int64(len(e.Head))
	for _, b := range e.sections {
		size += b.EncodedSize()
	}
	return size
}

// BacklogsHash returns a hash that identifies the output of StreamBacklogs.
func (e *Encoded) BacklogsHash() string { return hashJSON(e.checksums) }

// Stream writes the header and all sections, in the format that Decode reads.
func (e *Encoded) Stream(w io.Writer) error {
	for chunk := range slices.Chunk(e.Head, ioChunkBytes) {
		if _, err := w.Write(chunk); err != nil {
			return err
		}
	}
	return e.StreamBacklogs(w)
}

// StreamBacklogs writes the binary sections that follow Head.
func (e *Encoded) StreamBacklogs(w io.Writer) error {
	if len(e.sections) == 0 {
		return nil
	}
	buffered := bufio.NewWriterSize(w, ioChunkBytes)
	for _, b := range e.sections {
		if _, err := b.WriteTo(buffered); err != nil {
			return err
		}
	}
	return buffered.Flush()
}

// Decode reads an encoded State, which must extend to the end of r. To save memory, the result shares unchanged
// waiting jobs with previous, which may be nil. If the State was written by a newer release, the error wraps
// ErrCannotApply.
func Decode(r io.Reader, previous *State) (*State, error) {
	var h stateHeader
	dec := json.NewDecoder(io.LimitReader(r, maxHeaderBytes))
	switch err := dec.Decode(&h); {
	case h.Version > NewestVersion(): // checked before err, because a newer release may have changed a field's type
		return nil, fmt.Errorf("state: %w: its version is %d", ErrCannotApply, h.Version)
	case err != nil:
		return nil, fmt.Errorf("decode state: %w", err)
	case h.Version < VersionFirst:
		return nil, errors.New("decode state: it has no version")
	}
	rest := bufio.NewReaderSize(io.MultiReader(dec.Buffered(), r), ioChunkBytes)
	if next, _ := rest.Peek(1); bytes.Equal(next, []byte("\n")) { // skip the header's newline; a read error recurs on the next read
		_, _ = rest.Discard(1)
	}
	for _, ref := range h.Backlogs {
		if err := h.readBacklogSection(ref, rest, previous); err != nil {
			return nil, fmt.Errorf("decode state: %w", err)
		}
	}
	for _, ref := range h.IDs {
		err := h.readIDsSection(ref, rest, previous)
		if err != nil {
			return nil, fmt.Errorf("decode state: %w", err)
		}
	}
	switch _, err := rest.ReadByte(); err {
	case io.EOF:
		return &h.State, nil
	case nil:
		return nil, errors.New("decode state: bytes follow its end")
	default:
		return nil, fmt.Errorf("decode state: %w", err)
	}
}

// readBacklogSection reads a backlog and attaches it to its pipeline. If previous has a backlog with the same
// checksum, that one is reused and the section is skipped.
func (h *stateHeader) readBacklogSection(ref sectionRef, r io.Reader, previous *State) (err error) {
	p, _ := h.Pipeline(ref.Pipeline)
	if p.Jobs == nil || p.Jobs.Backlog != nil {
		return errBacklogCorrupt
	}
	var b *Backlog
	if previous != nil {
		old, _ := previous.Pipeline(ref.Pipeline)
		b = old.backlog()
	}
	if b != nil && b.checksumSum == ref.Sum {
		_, err = io.CopyN(io.Discard, r, b.EncodedSize())
	} else if b, err = readBacklog(r, b); err == nil && b.checksumSum != ref.Sum {
		err = errBacklogCorrupt
	}
	p.Jobs.Backlog = b
	return err
}

// readIDsSection is like readBacklogSection, for a pipeline's JobIDs.
func (h *stateHeader) readIDsSection(ref sectionRef, r io.Reader, previous *State) (err error) {
	p, _ := h.Pipeline(ref.Pipeline)
	if p.Jobs == nil || p.Jobs.IDs != nil {
		return errIDsCorrupt
	}
	if previous != nil {
		old, _ := previous.Pipeline(ref.Pipeline)
		p.Jobs.IDs = old.jobIDs()
	}
	if p.Jobs.IDs != nil && p.Jobs.IDs.checksumSum == ref.Sum {
		_, err = io.CopyN(io.Discard, r, p.Jobs.IDs.EncodedSize())
		return err
	}
	p.Jobs.IDs, err = readJobIDs(r)
	if err == nil && p.Jobs.IDs.checksumSum != ref.Sum {
		return errIDsCorrupt
	}
	return err
}

// BacklogBytes returns the encoded size of all binary sections.
func (s *State) BacklogBytes() (size int64) {
	for i := range s.Pipelines {
		if b := s.Pipelines[i].backlog(); b != nil {
			size += b.EncodedSize()
		}
		ids := s.Pipelines[i].jobIDs()
		if ids != nil {
			size += ids.EncodedSize()
		}
	}
	return size
}
