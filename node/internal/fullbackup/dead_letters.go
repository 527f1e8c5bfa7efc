package fullbackup

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"weir/internal/backupfile"
	"weir/internal/base/atomicfile"
	"weir/internal/dead"
	"weir/internal/record/fileref"
	"weir/topology"
)

const (
	// maxBatchLetters limits the dead letters in one section, which a restore stores in one transaction.
	maxBatchLetters = 1024
	// maxLetterSectionBytes is enough for a full batch that ends with the largest record, in base64.
	maxLetterSectionBytes = 2 * topology.RecordBytesCeiling
)

// savedLetter is an element of the JSON array in a section of dead letters.
type savedLetter struct {
	Letter dead.Letter `json:"letter"`
	Record []byte      `json:"record"`
}

// exportLetters writes the dead letters with the given IDs, each after the file that it refers to.
func exportLetters(store *dead.Store, ids []string, add addSection) error {
	var batch []savedLetter
	size := 0
	for i, id := range ids {
		letter, content, err := store.Get(id)
		if errors.Is(err, dead.ErrNone) { // The record would be neither here nor in the snapshots.
			return errors.New("dead letters were replayed, dropped or moved during the backup: try again")
		}
		if err == nil {
			err = exportLetterFile(store, content.Header, add)
		}
		if err != nil {
			return fmt.Errorf("read dead letter %s: %w", id, err)
		}
		record := content.Encode()
		batch = append(batch, savedLetter{letter, record})
		size += len(record) + len(letter.Reason) + len(letter.Stderr)
		if isFull := size >= chunkBytes || len(batch) == maxBatchLetters; !isFull && i < len(ids)-1 {
			continue
		}
		err = add(backupfile.KindDeadLetters, "", func(w io.Writer) error { return json.NewEncoder(w).Encode(batch) })
		if err != nil {
			return err
		}
		batch, size = nil, 0
	}
	return nil
}

// exportLetterFile writes the program output that a record's headers refer to, if the store has one.
func exportLetterFile(store *dead.Store, header map[string]string, add addSection) error {
	missingPath, unpin := store.PinFile(header)
	defer unpin()
	ref, _ := fileref.Of(header)
	if ref.Kind != fileref.Output || missingPath != "" {
		return nil
	}
	f, err := os.Open(store.FilePath(ref.Digest))
	if err != nil {
		return err
	}
	defer f.Close()
	return add(backupfile.KindDeadFile, ref.Digest, copyFrom(f))
}

// importLetters stores a section of dead letters. The store ignores those that it has already.
func importLetters(store *dead.Store, r io.Reader) (err error) {
	var batch []savedLetter
	if err := json.NewDecoder(io.LimitReader(r, maxLetterSectionBytes)).Decode(&batch); err != nil {
		return err
	}
	letters, contents := make([]dead.Letter, len(batch)), make([]dead.Content, len(batch))
	for i, saved := range batch {
		letters[i] = saved.Letter
		if contents[i], err = dead.Decode(saved.Record); err != nil {
			return err
		}
	}
	_, err = store.PutAll(letters, contents)
	return err
}

func importLetterFile(store *dead.Store, digest string, r io.Reader) error {
	if !filepath.IsLocal(digest) || filepath.Base(digest) != digest {
		return fmt.Errorf("%.80q is not the digest of a file", digest)
	}
	dir := filepath.Dir(store.FilePath(digest))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := atomicfile.SyncDir(filepath.Dir(dir)); err != nil {
		return err
	}
	return atomicfile.WriteFunc(store.FilePath(digest), copyFrom(r))
}

func copyFrom(r io.Reader) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := io.Copy(w, r)
		return err
	}
}
