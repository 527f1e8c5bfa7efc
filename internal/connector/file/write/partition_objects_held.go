package write

// A sink must flush whenever a role upstream needs its acks. If each small row comes from a large input, such as an image, that
// happens after a few rows. In a finite run, the object sink therefore commits small flushes to a local file, the held rows. It
// joins and uploads them once they are enough, and when it closes.
//
// The file has the name of a partition and some of its encoded rows, each with its length, any number of times. The manifest says
// how much of it is committed. Without a data directory it exists only in memory, since no run would continue this one.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"weir/internal/base/varint"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
	"weir/stream"
)

const (
	// usefulObjectBytes is the amount of rows that is worth an upload.
	usefulObjectBytes = 8 << 20
	// finalUploadTimeout is how long a sink that closes tries to upload its held rows.
	finalUploadTimeout = time.Minute
)

// undelivered has an error for each address whose sink in this process has acked rows that are not uploaded.
var undelivered sync.Map

// CheckObjectsDelivered returns an error if the sink of an address has closed without uploading its held rows.
func CheckObjectsDelivered(address string) error {
	if err, exists := undelivered.LoadAndDelete(address); exists {
		return fmt.Errorf("its last rows are not in %s: %w", address, err.(error))
	}
	return nil
}

// HasHeldRows reports whether any sink has left acked rows in a node's data directory that are not in its store.
func HasHeldRows(dataDir string) (bool, error) {
	dir := filepath.Join(dataDir, connector.PendingUploads.Name)
	names, _ := fs.Glob(os.DirFS(dir), "*.seen") // The pattern is valid.
	for _, name := range names {
		m := manifest{disk: diskio.OS{}, path: filepath.Join(dir, name)}
		if err := m.read(); err != nil || m.HasAckedRows {
			return m.HasAckedRows, err
		}
	}
	return false, nil
}

func (s *partitionedObjectSink) heldPath() string { return s.manifest.path + ".held" }

// holdLimit is so low that the held rows and one small flush together fit into an object.
func (s *partitionedObjectSink) holdLimit() int64 { return min(usefulObjectBytes, s.maxOutputBytes/4) }

// encodeHeld returns the rows of a flush as they are held, or nil if they are worth objects of their own.
func (s *partitionedObjectSink) encodeHeld(partitions []*partition) (encoded []byte) {
	for _, p := range partitions {
		for _, rows := range p.encoded {
			if int64(len(encoded)+len(rows)) >= s.holdLimit() {
				return nil
			}
			encoded = varint.AppendBytes(varint.AppendBytes(encoded, p.name), rows)
		}
	}
	return encoded
}

// hold adds rows to those that the next commit holds.
func (s *partitionedObjectSink) hold(encoded []byte) error {
	m := &s.manifest
	undelivered.Store(s.address, errors.New("the sink has not closed"))
	if m.path == "" {
		s.held = append(s.held[:m.HeldBytes], encoded...)
	} else {
		err := diskio.WithFile(m.disk, s.heldPath(), func(f diskio.File, _ int64) error {
			_, err := f.WriteAt(encoded, m.HeldBytes)
			return err
		})
		if err == nil && m.HeldBytes == 0 {
			err = m.disk.SyncDir(m.dir())
		}
		if err != nil {
			return err
		}
		m.unsyncedPaths = append(m.unsyncedPaths, s.heldPath())
	}
	m.HeldBytes, m.HasAckedRows = m.HeldBytes+int64(len(encoded)), true
	return nil
}

// takeHeld removes the held rows from the next commit, and returns them as partitions, together with more such rows.
func (s *partitionedObjectSink) takeHeld(more []byte) (partitions []*partition, err error) {
	m, held := &s.manifest, s.held
	if m.path != "" && m.HeldBytes > 0 {
		if held, err = m.readFile(s.heldPath()); err != nil {
			return nil, err
		}
	}
	if int64(len(held)) < m.HeldBytes {
		return nil, m.damagedError()
	}
	byName := make(map[string]*partition)
	for in := (varint.Reader{Rest: slices.Concat(held[:m.HeldBytes], more)}); len(in.Rest) > 0; {
		name, rows := string(in.Bytes()), in.Bytes()
		if in.Short {
			return nil, m.damagedError()
		}
		if byName[name] == nil {
			byName[name] = &partition{name: name}
			partitions = append(partitions, byName[name])
		}
		byName[name].encoded = append(byName[name].encoded, rows)
	}
	for _, p := range partitions {
		p.encoded = s.join(p.encoded)
	}
	m.HeldBytes = 0
	return partitions, nil
}

// join makes one text, or one Parquet file, of several. Files whose types conflict stay apart.
func (s *partitionedObjectSink) join(encoded [][]byte) [][]byte {
	if s.cfg.Encoding == nil || len(encoded) == 1 {
		return [][]byte{slices.Concat(encoded...)}
	}
	asFile := func(data []byte) *io.SectionReader {
		return io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))
	}
	var files []*io.SectionReader
	for _, data := range encoded {
		files = append(files, asFile(data))
	}
	var joined bytes.Buffer
	err := s.encoding.(connector.FileEncoding).Join(&joined, files)
	if err == nil && s.cfg.GetsSlices {
		var suffix []byte
		suffix, err = s.cfg.SealingSuffix(asFile(joined.Bytes()))
		joined.Write(suffix)
	}
	if err != nil {
		return encoded
	}
	return [][]byte{joined.Bytes()}
}

// Close uploads the held rows, including those of a run that was killed, and discards the rows that are not acked.
func (s *partitionedObjectSink) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), finalUploadTimeout)
	defer cancel()
	backoff := wait.Backoff{Min: minLinger, Max: MaxLinger}
	err := s.uploadHeld(ctx)
	for isTransient(err) && wait.Sleep(ctx, backoff.Next()) == nil {
		err = s.uploadHeld(ctx)
	}
	if undelivered.Delete(s.address); err != nil {
		undelivered.Store(s.address, err)
	}
	return errors.Join(err, s.partitionedSink.Close())
}

func isTransient(err error) bool {
	_, isTransient := stream.RetryAfter(err)
	return isTransient
}

func (s *partitionedObjectSink) uploadHeld(ctx context.Context) error {
	m := &s.manifest
	if m.path != "" && m.disk.Exists(m.path) {
		if err := m.read(); err != nil {
			return err
		}
	}
	if !m.HasAckedRows {
		return nil
	}
	s.started = s.started && m.path == "" // The sink may have stopped within a Flush, so it recovers as from a crash.
	if !s.started {
		if err := s.ensureStarted(ctx); err != nil {
			return err
		}
	}
	if err := s.publish(ctx); err != nil {
		return err
	}
	if err := s.stageHeld(ctx, nil, nil); err != nil {
		return err
	}
	if err := m.commit(nil); err != nil {
		return err
	}
	if err := s.publish(ctx); err != nil {
		return err
	}
	if m.HasAckedRows = false; m.path == "" {
		return nil
	}
	_ = m.disk.Remove(s.heldPath()) // Nothing refers to the file any more.
	return m.save()
}
