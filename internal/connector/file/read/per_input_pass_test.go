package read

import (
	"errors"
	"testing"

	"weir/internal/connector/file/perinput"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/taptest"
	"weir/stream"
)

func TestLoggedFilesContinueWithoutTheLastOnes(t *testing.T) {
	kept, _, err := filelist.Stat(taptest.WriteFile(t, t.TempDir(), "kept", "1\n"))
	if err != nil {
		t.Fatal(err)
	}
	present, gone := perinput.File{Path: kept.Path, Fingerprint: kept.Hash()}, perinput.File{Path: "/gone"}
	p := &pass{files: []filelist.File{kept}}
	if err := p.planLoggedFiles([]perinput.File{present, gone, gone}); err != nil || len(p.tasks) != 1 {
		t.Errorf("after the last files are gone, got %d tasks and %v, want one task", len(p.tasks), err)
	}
	if err := p.planLoggedFiles([]perinput.File{gone, present}); !errors.Is(err, stream.ErrReset) {
		t.Errorf("after the first file is gone, got %v, want a reset, since the record IDs of the other would change", err)
	}
}
