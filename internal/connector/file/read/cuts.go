package read

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"weir/internal/connector/text"
	"weir/stream"
)

// The blocks of a followed file depend on timing. So a node notes each cut in its data directory before the block leaves. After a crash it
// cuts those blocks again, and sinks know them by their IDs. A note that is missing or wrong causes duplicates, and never a loss.

const (
	// cutsMax is how many cuts the file holds, as a ring. That is 0.75 MiB, and nearly two hours at one block for each followEvery.
	cutsMax = 1 << 15
	// cutBytes is the size of a cut: the offsets of its start and its end in the partition, and cutSum, as little-endian uint64.
	cutBytes = 3 * 8
)

// cutSum identifies a block by its bounds, its last text and its generation, whose random name the places of a followed file have.
func cutSum(start int64, end place) uint64 {
	return hash64(fmt.Append(nil, end.name, start, end.before, end.offset, end.sum))
}

func (t followBlocks) cutsPath() string {
	return filepath.Join(t.cfg.LedgerDir, fmt.Sprintf("%016x.cuts", keyOf(t.path)))
}

// cutWriter is a reader that notes its cuts.
type cutWriter struct {
	*text.Reader
	src    *follower
	path   string
	log    *slog.Logger
	file   *os.File // nil until the first cut
	start  int64    // of the next block
	count  int64
	warned sync.Once
}

func (w *cutWriter) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, position, err := w.Reader.Next(ctx)
	if err != nil && !errors.Is(err, stream.ErrGone) {
		return out, position, err
	}
	if err := w.note(w.src.place); err != nil {
		w.warned.Do(func() {
			w.log.Warn("the blocks of a followed file are not noted in the data directory: a crash may repeat lines", "err", err)
		})
	}
	w.start = w.src.place.before
	return out, position, err
}

func (w *cutWriter) note(end place) (err error) {
	if w.file == nil {
		if err := os.MkdirAll(filepath.Dir(w.path), 0o700); err != nil {
			return err
		}
		w.file, err = os.OpenFile(w.path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
		if err != nil {
			return err
		}
	}
	cut := binary.LittleEndian.AppendUint64(nil, uint64(w.start))
	cut = binary.LittleEndian.AppendUint64(cut, uint64(end.before))
	cut = binary.LittleEndian.AppendUint64(cut, cutSum(w.start, end))
	if _, err := w.file.WriteAt(cut, w.count%cutsMax*cutBytes); err != nil {
		return err
	}
	w.count++
	if end.before < w.start+text.ReadMin && end.offset == w.src.had { // The tap has caught up, so it has time.
		return w.file.Sync()
	}
	return nil
}

func (w *cutWriter) Close() error {
	if w.file != nil {
		_ = w.file.Close() // Its writes were checked.
	}
	return w.Reader.Close()
}

// cut is where a block ended.
type cut struct {
	end int64
	sum uint64
}

// parseCuts returns the cuts of a file by their starts.
func parseCuts(b []byte) map[int64]cut {
	cuts := make(map[int64]cut)
	for c := range slices.Chunk(b[:len(b)-len(b)%cutBytes], cutBytes) {
		start := int64(binary.LittleEndian.Uint64(c))
		end := int64(binary.LittleEndian.Uint64(c[8:]))
		if 0 <= start && start < end {
			cuts[start] = cut{end, binary.LittleEndian.Uint64(c[16:])}
		}
	}
	return cuts
}

// recut returns a reader of the blocks that were cut after a ledger's position, in the generation of the position at. Without any, it resets.
func (t followBlocks) recut(ledger []byte, at stream.Position) (stream.Reader, error) {
	was, _ := parseMark(at) // A damaged one has no name.
	if was.name == "" || t.cfg.LedgerDir == "" {
		return nil, recutError{}
	}
	noted, _ := os.ReadFile(t.cutsPath()) // Another node may have made the cuts.
	cuts := parseCuts(noted)
	src, start := t.source(ledger, was.name)
	if _, some := cuts[start]; !some {
		return nil, recutError{}
	}
	src.ends = true
	return &cutReader{text.NewReader(t.cfg, src, text.NewRule(t.cfg, text.CutRead), start), t, src, cuts, start}, nil
}

// cutReader cuts the noted blocks again. Then it ends its generation, in which later numbers may have been used without a note.
type cutReader struct {
	*text.Reader
	tap   followBlocks
	src   *follower
	cuts  map[int64]cut
	start int64 // of the next block
}

func (r *cutReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	c, noted := r.cuts[r.start]
	if !noted {
		return stream.Out{}, nil, io.EOF
	}
	r.CutAt(int(c.end - r.start))
	out, position, err := r.Reader.Next(ctx)
	if ctx.Err() != nil {
		return stream.Out{}, nil, context.Cause(ctx)
	}
	if position == nil || cutSum(r.start, r.src.place) != c.sum { // The next generation meets any error again.
		return stream.Out{}, nil, io.EOF
	}
	r.start = r.src.place.before
	return out, position, err
}

// Ledger implements stream.LedgerReader.
func (r *cutReader) Ledger(ctx context.Context, at stream.Position, done bool) ([]byte, error) {
	if !done {
		return r.tap.ledger, nil
	}
	return r.tap.Ledger(ctx, "", r.tap.ledger, at)
}
