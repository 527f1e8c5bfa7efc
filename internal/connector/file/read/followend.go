package read

import (
	"bytes"
	"context"
	"encoding/binary"
	"time"

	"weir/internal/connector/file/logrotate"
	"weir/stream"
)

// With from: end, a tap stores the ends of its files before it reads. So a restart skips nothing more.

// openPlain opens a regular file that is not compressed.
func openPlain(path string) (*input, error) {
	if _, err := statRegular(path); err != nil { // Opening a named pipe would wait.
		return nil, err
	}
	in, err := openAny(nil, path)
	if err == nil && in.packed != nil {
		in.Close()
		return nil, errCompressed
	}
	return in, err
}

// sumAt returns the sum of the text before an offset.
func (in *input) sumAt(offset int64) (s sum) {
	from := sumFrom(offset, 0)
	s.add(in.textAt(from, offset-from), from)
	return s
}

// end returns the bookmark after the last whole line of a plain file.
func (in *input) end() bookmark {
	offset := in.size
	for last := -1; last < 0 && offset > 0; {
		from := max(0, offset-sumWindow)
		last = bytes.LastIndexByte(in.textAt(from, offset-from), '\n')
		offset = from + int64(last) + 1
	}
	at := place{before: offset, offset: offset, sum: in.sumAt(offset), inode: inodeOf(in.info), listed: in.info.ModTime().UnixNano()}
	return bookmark{place: at, birth: idOf(in).birth, start: startOf(in.textAt(0, startBytes))}
}

// endOf returns the end of the file at path. It is zero for one that cannot be read now, which is read from its start once it can.
func endOf(path string) bookmark {
	in, err := openPlain(path)
	if err != nil {
		return bookmark{}
	}
	defer in.Close()
	end := in.end()
	if end.offset == 0 { // No follower will search for it.
		end.listed = int64(new(logrotate.DirCache).CurrentPredecessors(path))
	}
	return end
}

// ends returns a book in which all that is there has been read.
func (t tailsTap) ends() (book, error) {
	if t.matcher == nil {
		end := endOf(t.path)
		return book{kind: ledgerBehind, entries: map[string]string{keyOnly: string(end.append(nil))}}, nil
	}
	now := binary.AppendUvarint(nil, uint64(time.Now().UnixNano()))
	b := book{kind: ledgerGlob, entries: map[string]string{keyHorizon: string(now)}}
	ms, err := expand(t.matcher.patterns)
	files, _ := t.followable(ms) // The reader reports the others.
	seen := make(map[fileID]bool)
	for _, f := range files[:min(len(files), followedMax)] {
		if end := endOf(f.path); end.inode != 0 && !seen[end.id()] {
			seen[end.id()] = true
			b.entries[f.path] = string(end.append(nil))
		}
	}
	return b, err
}

// skippedName is the name in the first position of a followTap that has begun at the end.
const skippedName = "end"

// skipTo returns a reader of lines whose first record is a gap that ends at a position. The log has that before any line leaves.
func (t *followTap) skipTo(ctx context.Context, partition string, end stream.Position) (stream.Reader, error) {
	r, err := t.Open(ctx, partition, end)
	if err != nil {
		return nil, err
	}
	return &skipper{r, end}, nil
}

type skipper struct {
	stream.Reader
	end stream.Position // nil once it was returned
}

func (s *skipper) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if end := s.end; end != nil {
		s.end = nil
		return stream.Out{}, end, stream.ErrGap
	}
	return s.Reader.Next(ctx)
}
