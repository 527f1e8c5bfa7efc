package read

import (
	"context"
	"fmt"
	"sync"

	"weir/internal/connector/text"
	"weir/stream"
)

// The lag of files is in bytes as they are stored. It comes from their listing, the ledger and the position, so no file is read for it.

// Lag implements stream.LagTap.
func (t *filesTap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	return beyond{filesTap: t}.Lag(ctx, partition, acked)
}

// Lag implements stream.LagTap. A named pipe or a device has no size, and so the partition no lag.
func (t beyond) Lag(_ context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	read, err := parseLedger(t.shelf.whole(partition, t.ledger))
	if err != nil {
		return stream.Lag{}, err
	}
	files, err := t.sized(partition)
	if err != nil {
		return stream.Lag{}, err
	}
	from, err := parseMark(acked)
	if err == nil {
		from = t.named(from)
	}
	renamed := make(map[uint32]bool, len(read.files))
	for _, e := range read.files {
		renamed[e.id] = true
	}
	lag := stream.Lag{Unit: stream.LagBytes}
	for _, f := range inOrder(files, from.name) {
		if !f.regular {
			return stream.Lag{}, nil
		}
		if !t.cfg.Watch {
			lag.Total += f.size
		}
		left := f.size
		switch e, known := read.files[f.key]; {
		case e.id == f.id, !known && (read.lost(f) || f.ino != 0 && renamed[f.id]), f.name < from.name && f.changed <= from.listed:
			left = 0
		case f.name == from.name:
			left = t.unpacked.after(f, from.offset)
		case known && f.part == nil && !t.cfg.Files && text.CompressionByName(f.path) == "" && e.size <= f.size: // it has probably grown
			left -= e.size
		}
		if left > 0 {
			lag.Behind, lag.Files = lag.Behind+left, lag.Files+1
		}
	}
	return lag, nil
}

// sized returns the files of a partition. A glob that is not watched reads no others than it has listed, so it is not listed again.
func (t *filesTap) sized(partition string) (_ []found, err error) {
	bucket, ours := t.bucket(partition)
	if !ours {
		return nil, fmt.Errorf("tap %s has no partition %s", t.partition, partition)
	}
	t.lister.mu.Lock()
	l := t.lister.last
	t.lister.mu.Unlock()
	if l == nil || t.patterns == nil || t.cfg.Watch {
		if l, err = t.listing(false); err != nil {
			return nil, err
		}
	}
	if t.patterns == nil && l.unmatched != nil {
		return nil, l.unmatched
	}
	return l.buckets[bucket], nil
}

// lost reports whether a file without an entry is as old as those whose entries were cut off.
func (l ledger) lost(f found) bool {
	return l.cut != nil && f.changed <= l.cut.changed && (l.unread == 0 || f.changed < l.unread)
}

// unpackedMax is how many compressed files a tap keeps the figures of. One without them counts in full until all of it is acked.
const unpackedMax = 1024

// unpacked has for the compressed files that were read last how much text has come of how many of their bytes. Positions are in the text.
type unpacked struct {
	mu    sync.Mutex
	files map[string]ratio // by path
}

type ratio struct{ text, packed int64 } // bytes

// note takes how much text was read of a file. It ignores one that is not compressed.
func (u *unpacked) note(path string, in *input, text int64) {
	if in.packed == nil {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, known := u.files[path]; u.files == nil || !known && len(u.files) == unpackedMax {
		u.files = make(map[string]ratio)
	}
	r := ratio{text + int64(len(in.ahead)), in.packed.CompressedOffset()}
	if rows := in.rows(); rows != nil {
		r.packed = rows.BytesConsumed()
	}
	u.files[path] = r
}

// after returns how many bytes of a file come after an offset in its text. Of a compressed file that is an estimate.
func (u *unpacked) after(f found, offset int64) int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	r, known := u.files[f.path]
	if !known && text.CompressionByName(f.path) == "" {
		return max(0, f.size-offset)
	}
	return f.size - int64(float64(r.packed)*(float64(min(offset, r.text))/float64(max(r.text, 1))))
}

// Lag implements stream.LagTap.
func (t *rangesTap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	return rangesBeyond{rangesTap: t}.Lag(ctx, partition, acked)
}

// Lag implements stream.LagTap. The last range stands for the file.
func (t rangesBeyond) Lag(_ context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	s, ours := t.span(partition)
	if !ours {
		return stream.Lag{}, fmt.Errorf("tap %s has no partition %s", t.path, partition)
	}
	read, err := parseLedger(t.ledger)
	if err != nil {
		return stream.Lag{}, err
	}
	f, _, err := stat(t.path)
	if err != nil {
		return stream.Lag{}, err
	}
	at, end := s.first, f.size
	if s.end >= 0 {
		end = min(end, s.end)
	}
	from, err := parseMark(acked)
	switch e, rows := read.files[f.key], IsParquet(t.path); {
	case rows && e.id == f.id:
		at = end
	case rows:
		at = end - t.unpacked.after(found{path: partition, size: end - s.first}, from.offset)
	case err == nil:
		at = from.offset
	case e.size <= f.size:
		at = max(at, e.size)
	}
	lag := stream.Lag{Unit: stream.LagBytes, Behind: max(end-at, 0), Total: max(end-s.first, 0)}
	if s.end < 0 && lag.Behind > 0 {
		lag.Files = 1
	}
	return lag, nil
}
