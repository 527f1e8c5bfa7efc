package text

// With `records: table`, package parquet presents a file as a sequence of frames, each with one slice of its rows. Positions,
// checksums and read histories count the bytes of these frames as they count any text, so their format must never change:
//
//	the length of the slice, its first row and its rows, as little-endian uint64s │ the slice │ a newline

import (
	"cmp"
	"context"
	"encoding/binary"
	"io"
	"strings"

	"weir/internal/record/linelimit"
	"weir/internal/record/tableslice"
	"weir/stream"
)

const sliceHeaderBytes = 3 * 8

// WithSlices returns c configured to emit slices of Parquet files, with at most the given number of rows in each.
func WithSlices(c Config, rows int) Config {
	c.sliceRows = rows
	return c
}

// A SliceShortener returns a slice with only its first rows. name describes the slice in errors.
type SliceShortener func(slice []byte, name string, rows int) ([]byte, error)

// WithSliceShortener lets a tap stop exactly at a --limit. No position lies within a slice, so no later run may resume this one.
func WithSliceShortener(c Config, shorten SliceShortener) Config {
	c.shortenSlice = shorten
	return c
}

// SliceRows returns the value that was passed to WithSlices, or 0 for a tap of text.
func SliceRows(c Config) int { return c.sliceRows }

// StartSliceFrame appends the space for the header of a frame. The caller appends the slice, and calls FinishSliceFrame.
func StartSliceFrame(dst []byte) []byte { return append(dst, make([]byte, sliceHeaderBytes)...) }

// FinishSliceFrame completes the frame at dst[start:].
func FinishSliceFrame(dst []byte, start int, info tableslice.Info) []byte {
	for i, n := range []int64{int64(len(dst) - start - sliceHeaderBytes), info.FirstRow, info.Rows} {
		binary.LittleEndian.PutUint64(dst[start+8*i:], uint64(n))
	}
	return append(dst, '\n')
}

// SliceInFrame returns the slice that a complete frame holds.
func SliceInFrame(frame []byte) []byte { return frame[sliceHeaderBytes : len(frame)-1] }

// sliceFrameLen returns the size of the frame with which pending starts, or that of a header if pending is shorter.
func sliceFrameLen(pending []byte) int {
	if len(pending) < sliceHeaderBytes {
		return sliceHeaderBytes
	}
	return sliceHeaderBytes + int(min(binary.LittleEndian.Uint64(pending), tableslice.MaxBytes)) + 1
}

// nextSlice is Next for a source of frames.
func (r *Reader) nextSlice(ctx context.Context) (stream.Out, stream.Position, error) {
	for {
		pending := r.buf[r.head:]
		if n := sliceFrameLen(pending); n <= len(pending) {
			return r.takeSlice(ctx, pending[:n])
		}
		if r.atEOF {
			return r.handleBadFile(ctx, cmp.Or(r.corruptionErr, io.EOF))
		}
		if err := r.fill(ctx); err != nil {
			return stream.Out{}, nil, err
		}
	}
}

// takeSlice returns the record for the next frame.
func (r *Reader) takeSlice(ctx context.Context, frame []byte) (_ stream.Out, _ stream.Position, err error) {
	path, offset := r.src.Location()
	body := SliceInFrame(frame)
	info := tableslice.Info{FirstRow: int64(binary.LittleEndian.Uint64(frame[8:])), Rows: int64(binary.LittleEndian.Uint64(frame[16:])),
		File: strings.TrimPrefix(r.sliceNames.formatName(path), " ")}
	if limit := linelimit.LineCap(ctx); r.shortenSlice != nil && 0 < limit && int64(limit) < info.Rows {
		if body, err = r.shortenSlice(body, info.File, limit); err != nil {
			return stream.Out{}, nil, err
		}
		// The shortened slice uses up the limit. Its frame stays pending, which shows that the input has not ended.
		info.Rows, frame = int64(limit), nil
	}
	out := stream.Out{Body: body, Header: tableslice.Mark(body, OriginHeader(r.origin, path, offset), info)}
	return out, r.advance(len(frame), frame), nil
}
