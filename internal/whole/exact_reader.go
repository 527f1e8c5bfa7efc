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

	"weir/internal/connector/file/read"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/text"
	"weir/stream"
)

// exactReader reads the result of a whole-input role, which is the file that holds its program's output. It lets a sink
// reproduce that file byte for byte, even if it is binary, has overlong lines, or lacks a final newline. A role uses it if
// Config.Exact is set, and otherwise reads the result with the ordinary file tap.
//
// exactReader starts out with the file tap too, and returns the tap's records and positions. A run that started without
// Config.Exact can therefore be resumed with it. From the first line that the tap rejects, exactReader switches to raw
// chunks of bytes, which have their own position format.
type exactReader struct {
	fileTapReader stream.Reader // nil if the file tap has rejected the entire file

	file             *os.File
	size             int64
	omitFinalNewline bool // the sink must not add a newline to the last record

	chunk       []byte // buffer whose length is the chunk size
	chunkOffset int64  // start of the next chunk; -1 while records come from the file tap

	// prefetched is the record after the one that was last returned. With omitFinalNewline, the reader stays one record
	// ahead in order to recognize the last one.
	prefetched *prefetchedRecord
}

// prefetchedRecord holds the results of one call of the file tap's Next.
type prefetchedRecord struct {
	out stream.Out
	pos stream.Position
	err error
}

const (
	// chunkPositionPrefix starts the position after a chunk, and is followed by the file offset. No position of the file
	// tap starts with it.
	chunkPositionPrefix = "piece"
	// maxChunkBytes is the size of a chunk, unless the setting "record-max", which limits all records, is smaller.
	maxChunkBytes = 512 << 10
	// binarySniffBytes is how much of the start of a result is inspected to decide whether it is binary.
	binarySniffBytes = 4 << 10
)

// openResult opens a result file at a position. It returns an exactReader if Config.Exact is set or the position is
// that of a chunk, and otherwise the plain file tap's reader.
func (r *wholeRole) openResult(ctx context.Context, path string, pos stream.Position, tapCfg text.Config) (stream.Reader, error) {
	e := &exactReader{chunkOffset: -1}
	if offset, ok := bytes.CutPrefix(pos, []byte(chunkPositionPrefix)); ok && len(offset) == 8 {
		e.chunkOffset, pos = int64(binary.BigEndian.Uint64(offset)), nil
	}
	tapCfg.Raw = true // Do not decompress the result.
	file, err := read.NewFileTap(path, tapCfg)
	if err == nil {
		e.fileTapReader, err = file.Open(ctx, path, pos)
	}
	if !r.cfg.Exact && e.chunkOffset < 0 {
		return e.fileTapReader, err
	}
	// The file tap rejects a file in UTF-16 as a whole. Read all of it in chunks.
	if _, isUTF16 := errors.AsType[*text.EncodingError](err); isUTF16 {
		e.fileTapReader, e.chunkOffset = nil, max(e.chunkOffset, 0)
	} else if err != nil {
		return nil, err
	}
	// cfg.Beside is set if the output of another role or node goes to the same sinks as this result.
	if err := e.openAndInspect(path, r.cfg.Beside); err != nil {
		return nil, errors.Join(damagedError(path, err), e.Close())
	}
	e.chunk = make([]byte, min(int64(cmp.Or(tapCfg.RecordMax, maxChunkBytes)), maxChunkBytes, e.size))
	return e, nil
}

// openAndInspect opens the file, and sets omitFinalNewline from its first bytes and its last byte. A text result that
// shares its sinks with other output always gets a final newline, so that its last line is not joined to that output.
func (e *exactReader) openAndInspect(path string, sharesSinks bool) (err error) {
	if e.file, err = os.Open(path); err != nil {
		return err
	}
	if e.size, err = e.file.Seek(0, io.SeekEnd); err != nil || e.size == 0 {
		return err
	}
	head, last := make([]byte, min(e.size, binarySniffBytes)), make([]byte, 1)
	if _, err = e.file.ReadAt(head, 0); err == nil {
		_, err = e.file.ReadAt(last, e.size-1)
	}
	// The bytes 0 to 6 do not occur in text.
	isText := !slices.ContainsFunc(head, func(b byte) bool { return b < '\a' })
	e.omitFinalNewline = last[0] != '\n' && !(sharesSinks && isText)
	return err
}

func (e *exactReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if e.chunkOffset < 0 {
		out, pos, err := e.nextFromFileTap(ctx)
		lineTooLong, ok := errors.AsType[*text.DataError](err)
		if !ok {
			return out, pos, err
		}
		e.chunkOffset = lineTooLong.Offset
	}
	if e.chunkOffset >= e.size {
		return stream.Out{}, nil, io.EOF
	}
	// A sink normally appends a newline to each record. The header from write.NoNewlineHeader tells it not to.
	out := stream.Out{Body: e.chunk[:min(int64(len(e.chunk)), e.size-e.chunkOffset)], Header: textformat.NoNewlineHeader()}
	if _, err := e.file.ReadAt(out.Body, e.chunkOffset); err != nil {
		return stream.Out{}, nil, damagedError(e.file.Name(), err)
	}
	// If the output is to end with a newline, send the last chunk as an ordinary record, and let the sink append the newline.
	if e.chunkOffset += int64(len(out.Body)); e.chunkOffset == e.size && !e.omitFinalNewline {
		out = stream.Out{Body: bytes.TrimSuffix(out.Body, []byte{'\n'})}
	}
	return out, binary.BigEndian.AppendUint64([]byte(chunkPositionPrefix), uint64(e.chunkOffset)), nil
}

// nextFromFileTap returns the file tap's next record. It marks the last record if that must not get a newline.
func (e *exactReader) nextFromFileTap(ctx context.Context) (stream.Out, stream.Position, error) {
	if !e.omitFinalNewline {
		return e.fileTapReader.Next(ctx)
	}
	read := func() *prefetchedRecord {
		out, pos, err := e.fileTapReader.Next(context.WithoutCancel(ctx)) // Reading a local file does not block for long.
		return &prefetchedRecord{stream.Out{Body: bytes.Clone(out.Body)}, bytes.Clone(pos), err}
	}
	current := e.prefetched
	if current == nil {
		current = read()
	}
	if e.prefetched = nil; current.err == nil {
		if e.prefetched = read(); errors.Is(e.prefetched.err, io.EOF) {
			current.out.Header = textformat.NoNewlineHeader()
		}
	}
	return current.out, current.pos, current.err
}

func (e *exactReader) Done(stream.Position, error) {}

func (e *exactReader) Close() error {
	_ = e.file.Close() // The file was only read.
	if e.fileTapReader == nil {
		return nil
	}
	return e.fileTapReader.Close()
}
