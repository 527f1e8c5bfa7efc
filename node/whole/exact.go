package whole

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"slices"

	"weir/node/sink"
	"weir/node/tap"
	"weir/stream"
)

// exact reads a result so that a sink writes it to the byte. It gives the records of the file tap, with their positions, as far as that
// can cut lines. So a run that began without it goes on. The rest comes in pieces, which have positions of their own.
type exact struct {
	lines stream.Reader // the file tap; nil: it has refused the file

	file    *os.File
	size    int64
	unended bool // the last record gets no newline

	piece []byte // its capacity is the size of one
	at    int64  // where the next piece begins; -1: the file tap is read

	// An unended result is read one record ahead, to know the last one.
	ahead *lookahead
}

type lookahead struct {
	out stream.Out
	at  stream.Position
	err error
}

const (
	// pieceMark begins the position behind a piece, and its offset follows. No position of the file tap begins so.
	pieceMark = "piece"
	// pieceBytes is the size of a piece, unless record-max is less.
	pieceBytes = 512 << 10
	// headBytes is how much of a result tells whether it is binary.
	headBytes = 4 << 10
)

// openResult opens a result at a position, to the byte if the role is Exact.
func (r *role) openResult(ctx context.Context, path string, at stream.Position, cut tap.Config) (stream.Reader, error) {
	e := &exact{at: -1}
	if offset, ok := bytes.CutPrefix(at, []byte(pieceMark)); ok && len(offset) == 8 {
		e.at, at = int64(binary.BigEndian.Uint64(offset)), nil
	}
	cut.Raw = true
	file, err := tap.File(path, cut)
	if err == nil {
		e.lines, err = file.Open(ctx, path, at)
	}
	if !r.cfg.Exact && e.at < 0 {
		return e.lines, err
	}
	if _, utf16 := errors.AsType[*tap.EncodingError](err); utf16 {
		e.lines, e.at = nil, max(e.at, 0)
	} else if err != nil {
		return nil, err
	}
	if err := e.look(path, r.cfg.Beside); err != nil {
		return nil, errors.Join(damaged(path, err), e.Close())
	}
	e.piece = make([]byte, min(int64(cmp.Or(cut.RecordMax, pieceBytes)), pieceBytes, e.size))
	return e, nil
}

// look opens the file, and looks at both its ends.
func (e *exact) look(path string, beside bool) (err error) {
	if e.file, err = os.Open(path); err != nil {
		return err
	}
	if e.size, err = e.file.Seek(0, io.SeekEnd); err != nil || e.size == 0 {
		return err
	}
	head, last := make([]byte, min(e.size, headBytes)), make([]byte, 1)
	if _, err = e.file.ReadAt(head, 0); err == nil {
		_, err = e.file.ReadAt(last, e.size-1)
	}
	text := !slices.ContainsFunc(head, func(b byte) bool { return b < '\a' })
	e.unended = last[0] != '\n' && !(beside && text)
	return err
}

func (e *exact) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if e.at < 0 {
		out, at, err := e.nextLines(ctx)
		long, ok := errors.AsType[*tap.DataError](err)
		if !ok {
			return out, at, err
		}
		e.at = long.Offset
	}
	if e.at >= e.size {
		return stream.Out{}, nil, io.EOF
	}
	out := stream.Out{Body: e.piece[:min(int64(len(e.piece)), e.size-e.at)], Header: sink.Unended()}
	if _, err := e.file.ReadAt(out.Body, e.at); err != nil {
		return stream.Out{}, nil, damaged(e.file.Name(), err)
	}
	if e.at += int64(len(out.Body)); e.at == e.size && !e.unended {
		out = stream.Out{Body: bytes.TrimSuffix(out.Body, []byte{'\n'})}
	}
	return out, binary.BigEndian.AppendUint64([]byte(pieceMark), uint64(e.at)), nil
}

// nextLines returns the next record of the file tap.
func (e *exact) nextLines(ctx context.Context) (stream.Out, stream.Position, error) {
	if !e.unended {
		return e.lines.Next(ctx)
	}
	read := func() *lookahead {
		out, at, err := e.lines.Next(context.WithoutCancel(ctx)) // a file on the disk is not waited for
		return &lookahead{stream.Out{Body: bytes.Clone(out.Body)}, bytes.Clone(at), err}
	}
	this := e.ahead
	if this == nil {
		this = read()
	}
	if e.ahead = nil; this.err == nil {
		if e.ahead = read(); errors.Is(e.ahead.err, io.EOF) {
			this.out.Header = sink.Unended()
		}
	}
	return this.out, this.at, this.err
}

func (e *exact) Done(stream.Position, error) {}

func (e *exact) Close() error {
	_ = e.file.Close() // it was only read
	if e.lines == nil {
		return nil
	}
	return e.lines.Close()
}
