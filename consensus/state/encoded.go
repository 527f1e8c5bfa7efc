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

// The form in which a State is stored and sent: one line of JSON, then the backlogs and the remembered IDs that the line announces.
// A State without them is plain JSON, as in all releases. Outside this package, the IDs count as backlogs.

const (
	// headBytesMax is the greatest size of the JSON. Before rulesReserve it fits into a frame. The reserves of all pipelines add 80 MiB.
	headBytesMax = 128 << 20
	// EncodedBytesMax is the greatest size of a State that 0.4.0 encodes.
	//
	// Deprecated: Use EncodedBytesLimit.
	EncodedBytesMax int64 = 16<<20 + backlogsBytesMax
	// pieceBytes is how much of a backlog is read or written at once.
	pieceBytes = 64 << 10
)

// EncodedBytesLimit returns the greatest size of an encoded State. Later releases may raise it.
func EncodedBytesLimit() int64 { return headBytesMax + backlogsBytesMax + idsMax*pastJobBytes }

// head is the JSON of an encoded State.
type head struct {
	State
	Backlogs []backlogRef `json:"backlogs,omitempty"`
	IDs      []backlogRef `json:"job_ids,omitempty"`
}

type backlogRef struct {
	Pipeline string `json:"pipeline"`
	Sum      uint64 `json:"sum"`
}

// Encoded is a State that is ready to be written. It holds no copy of the backlogs.
type Encoded struct {
	Head []byte // the line of JSON

	backlogs []attachment
	sums     []uint64 // one for each of backlogs
}

// attachment is a Backlog or JobIDs.
type attachment interface {
	io.WriterTo
	EncodedSize() int64
}

// Encode takes no time for the backlogs of s.
func Encode(s *State) (*Encoded, error) {
	e := new(Encoded)
	h := head{State: *s}
	h.Pipelines = slices.Clone(s.Pipelines)
	for i := range h.Pipelines {
		p := &h.Pipelines[i]
		if b := p.backlog(); b != nil {
			e.backlogs = append(e.backlogs, b)
			e.sums = append(e.sums, b.sum)
			h.Backlogs = append(h.Backlogs, backlogRef{p.Name, b.sum})
			p.Jobs = new(*p.Jobs)
			p.Jobs.Backlog = nil
		}
	}
	for i := range h.Pipelines {
		p := &h.Pipelines[i]
		ids := p.jobIDs()
		if ids != nil {
			e.backlogs = append(e.backlogs, ids)
			e.sums = append(e.sums, ids.sum)
			h.IDs = append(h.IDs, backlogRef{p.Name, ids.sum})
			p.Jobs = new(*p.Jobs)
			p.Jobs.IDs = nil
		}
	}
	text, err := json.Marshal(&h)
	if err != nil {
		return nil, fmt.Errorf("encode state: %w", err)
	}
	if len(text) >= headBytesMax {
		return nil, fmt.Errorf("encode state: it holds %d bytes, %d is the most", len(text), headBytesMax)
	}
	e.Head = text
	if len(e.backlogs) > 0 {
		e.Head = append(text, '\n')
	}
	return e, nil
}

// Size returns how many bytes Stream writes.
func (e *Encoded) Size() int64 {
	size := int64(len(e.Head))
	for _, b := range e.backlogs {
		size += b.EncodedSize()
	}
	return size
}

// BacklogsHash identifies what StreamBacklogs writes.
func (e *Encoded) BacklogsHash() string { return hashOf(e.sums) }

// Stream writes what Decode reads.
func (e *Encoded) Stream(w io.Writer) error {
	for piece := range slices.Chunk(e.Head, pieceBytes) {
		if _, err := w.Write(piece); err != nil {
			return err
		}
	}
	return e.StreamBacklogs(w)
}

// StreamBacklogs writes what follows Head.
func (e *Encoded) StreamBacklogs(w io.Writer) error {
	if len(e.backlogs) == 0 {
		return nil
	}
	pieces := bufio.NewWriterSize(w, pieceBytes)
	for _, b := range e.backlogs {
		if _, err := b.WriteTo(pieces); err != nil {
			return err
		}
	}
	return pieces.Flush()
}

// Decode reads an encoded State up to the end of r. The result shares the waiting jobs that known has too; known may be nil.
// The State of a newer program is ErrCannotApply.
func Decode(r io.Reader, known *State) (*State, error) {
	var h head
	text := json.NewDecoder(io.LimitReader(r, headBytesMax))
	switch err := text.Decode(&h); {
	case h.Version > NewestVersion(): // also if another field did not decode, since its type may have changed
		return nil, fmt.Errorf("state: %w: its version is %d", ErrCannotApply, h.Version)
	case err != nil:
		return nil, fmt.Errorf("decode state: %w", err)
	case h.Version < VersionFirst:
		return nil, errors.New("decode state: it has no version")
	}
	rest := bufio.NewReaderSize(io.MultiReader(text.Buffered(), r), pieceBytes)
	if next, _ := rest.Peek(1); bytes.Equal(next, []byte("\n")) { // The next read meets an error again.
		_, _ = rest.Discard(1)
	}
	for _, ref := range h.Backlogs {
		if err := h.attach(ref, rest, known); err != nil {
			return nil, fmt.Errorf("decode state: %w", err)
		}
	}
	for _, ref := range h.IDs {
		err := h.attachIDs(ref, rest, known)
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

// attach reads a backlog, and gives it to its pipeline.
func (h *head) attach(ref backlogRef, r io.Reader, known *State) (err error) {
	p, _ := h.Pipeline(ref.Pipeline)
	if p.Jobs == nil || p.Jobs.Backlog != nil {
		return errBacklogDamaged
	}
	var b *Backlog
	if known != nil {
		old, _ := known.Pipeline(ref.Pipeline)
		b = old.backlog()
	}
	if b != nil && b.sum == ref.Sum {
		_, err = io.CopyN(io.Discard, r, b.EncodedSize())
	} else if b, err = readBacklog(r, b); err == nil && b.sum != ref.Sum {
		err = errBacklogDamaged
	}
	p.Jobs.Backlog = b
	return err
}

// attachIDs is attach for remembered IDs.
func (h *head) attachIDs(ref backlogRef, r io.Reader, known *State) (err error) {
	p, _ := h.Pipeline(ref.Pipeline)
	if p.Jobs == nil || p.Jobs.IDs != nil {
		return errIDsDamaged
	}
	if known != nil {
		old, _ := known.Pipeline(ref.Pipeline)
		p.Jobs.IDs = old.jobIDs()
	}
	if p.Jobs.IDs != nil && p.Jobs.IDs.sum == ref.Sum {
		_, err = io.CopyN(io.Discard, r, p.Jobs.IDs.EncodedSize())
		return err
	}
	p.Jobs.IDs, err = readJobIDs(r)
	if err == nil && p.Jobs.IDs.sum != ref.Sum {
		return errIDsDamaged
	}
	return err
}

// BacklogBytes returns the encoded size of all backlogs and remembered IDs.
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

func (p *Pipeline) backlog() *Backlog {
	if p.Jobs == nil {
		return nil
	}
	return p.Jobs.Backlog
}
