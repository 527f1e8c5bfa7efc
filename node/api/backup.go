package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"

	"weir/internal/formatversion"
)

// maxBufferedBackupBytes limits a backup that is read into memory as a whole. It fits 16 MiB of state in base64,
// plus the other fields.
const maxBufferedBackupBytes = 24 << 20

// Backup is a snapshot of a cluster's replicated state, such as its pipelines, API access tokens and waiting jobs. Its
// JSON encoding is the file that `weir cluster backup` writes.
type Backup struct {
	Format  int    `json:"weir_backup" doc:"the version of this format"`
	Cluster string `json:"cluster"`
	TakenMS int64  `json:"taken_ms"` // when the snapshot was taken, in Unix milliseconds
	Stale   bool   `json:"stale" doc:"no leader responded, so this is the state of the node that was asked, which may be old"`
	State   []byte `json:"state"`
	SHA256  string `json:"sha256" doc:"of all other fields"`
}

// Restored summarizes a cluster that was restored from a Backup.
type Restored struct {
	Pipelines int   `json:"pipelines"`
	Tokens    int   `json:"tokens"`
	TakenMS   int64 `json:"taken_ms,omitempty" doc:"when a full backup was taken, in Unix milliseconds"`
	// Notes are warnings about what does not resume by itself after the restore.
	Notes []string `json:"notes,omitempty" doc:"what does not resume automatically, and what to do about it"`
}

// Sealed returns a copy of b that is ready to be written: Format and the SHA256 checksum are filled in.
func (b Backup) Sealed() Backup {
	b.Format = formatversion.Backup
	checksum := b.newChecksum() // already covers the fields other than State and SHA256
	checksum.Write(b.State)
	b.SHA256 = fmt.Sprintf("%x", checksum.Sum(nil))
	return b
}

// ReadBackup reads a backup into memory and verifies its checksum. Error messages refer to the input as name.
func ReadBackup(r io.Reader, name string) (b Backup, err error) {
	var state []byte
	// ScanBackup parses the file as a stream, and passes a reader of the state to the callback. The callback can ignore a
	// read error, because ScanBackup returns that error too.
	b, err = ScanBackup(r, name, func(r io.Reader) { state, _ = io.ReadAll(r) })
	b.State = state
	return b, err
}

// readBufferedBackup is the fallback for backups that ScanBackup cannot stream, for example because a tool has
// reordered the JSON fields. It accepts the fields in any order, but reads at most maxBufferedBackupBytes.
func readBufferedBackup(r io.Reader, name string) (b Backup, err error) {
	text, err := io.ReadAll(io.LimitReader(r, maxBufferedBackupBytes))
	if err != nil {
		return b, err
	}
	err = json.Unmarshal(text, &b)
	switch {
	case b.Format > formatversion.Backup:
		// BadData is the error class for invalid input: status 422, and exit code 65.
		return b, BadData.Errorf("%s is a backup of a newer weir: its format is %d, and this one reads %d", name, b.Format, formatversion.Backup)
	case b.Format == 0 && !bytes.HasPrefix(text, []byte(`{"weir_backup"`)):
		return b, BadData.Errorf("%s is not a file of weir cluster backup: nothing is changed", name)
	case err != nil || b.Format != formatversion.Backup || b.SHA256 != b.Sealed().SHA256:
		return b, errCorruptBackup(name)
	}
	return b, nil
}

func errCorruptBackup(name string) error {
	return BadData.Errorf("%s is truncated or damaged: nothing is changed", name)
}
