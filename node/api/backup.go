package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
)

const (
	// backupFormat is the version of a Backup. The State in it has a version of its own.
	backupFormat = 1
	// backupBytesMax is the size of the largest backup that is read at once: a State of 16 MiB in base64, and a little more.
	backupBytesMax = 24 << 20
)

// Backup is a copy of a cluster's state. Its JSON is the file of weir cluster backup.
type Backup struct {
	Format  int    `json:"weir_backup" doc:"the version of this format"`
	Cluster string `json:"cluster"`
	TakenMS int64  `json:"taken_ms"`
	Stale   bool   `json:"stale" doc:"no leader answered, so this is the state of the node that was asked, which may be old"`
	State   []byte `json:"state"`
	SHA256  string `json:"sha256" doc:"of all other fields"`
}

// Restored is a cluster that was made from a Backup.
type Restored struct {
	Pipelines int      `json:"pipelines"`
	Tokens    int      `json:"tokens"`
	Notes     []string `json:"notes,omitempty" doc:"what does not simply go on, and what to do about it"`
}

// Sealed returns b with its format and its checksum.
func (b Backup) Sealed() Backup {
	b.Format = backupFormat
	sum := b.digest()
	sum.Write(b.State)
	b.SHA256 = fmt.Sprintf("%x", sum.Sum(nil))
	return b
}

// ReadBackup reads a backup and checks it. Its errors call the input name.
func ReadBackup(r io.Reader, name string) (b Backup, err error) {
	var state []byte
	b, err = ScanBackup(r, name, func(r io.Reader) { state, _ = io.ReadAll(r) }) // ScanBackup has the error too.
	b.State = state
	return b, err
}

// readSmallBackup is ReadBackup for JSON of any layout.
func readSmallBackup(r io.Reader, name string) (b Backup, err error) {
	text, err := io.ReadAll(io.LimitReader(r, backupBytesMax))
	if err != nil {
		return b, err
	}
	err = json.Unmarshal(text, &b)
	switch {
	case b.Format > backupFormat:
		return b, BadData.Errorf("%s is a backup of a newer weir: its format is %d, and this one reads %d", name, b.Format, backupFormat)
	case b.Format == 0 && !bytes.HasPrefix(text, []byte(`{"weir_backup"`)):
		return b, BadData.Errorf("%s is not a file of weir cluster backup: nothing is changed", name)
	case err != nil || b.Format != backupFormat || b.SHA256 != b.Sealed().SHA256:
		return b, damagedBackup(name)
	}
	return b, nil
}

func damagedBackup(name string) error {
	return BadData.Errorf("%s is truncated or damaged: nothing is changed", name)
}
