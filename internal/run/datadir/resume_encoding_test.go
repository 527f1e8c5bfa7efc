package datadir

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"
)

func TestLongListsOfInputsAreStoredApart(t *testing.T) {
	d := &Dir{Path: t.TempDir()}
	want := resumeState{Open: true, Files: make(map[string]fileFingerprint)}
	var text []byte
	for _, files := range []int{0, maxInlineInputFiles, maxInlineInputFiles + 1, maxInlineInputFiles + 2} {
		for i := range files {
			want.Files[fmt.Sprint("/in/", i)] = fileFingerprint{Bytes: int64(i)}
		}
		if err := d.saveResumeState(want); err != nil {
			t.Fatal(err)
		}
		text, _ = os.ReadFile(d.resumeStatePath())
		if got, err := d.decodeResumeState(text); err != nil || !got.Open || !maps.Equal(got.Files, want.Files) {
			t.Fatalf("got %d files and %v, want %d", len(got.Files), err, files)
		}
		var old resumeState // as release 0.8.0 decodes it
		err := json.Unmarshal(text, &old)
		if (err != nil) != (files > maxInlineInputFiles) || err == nil && len(old.Files) != files {
			t.Errorf("of %d files, an older release gets %d and %v", files, len(old.Files), err)
		}
	}
	_ = os.Remove(filepath.Join(d.Path, inputFilesName))
	if _, err := d.decodeResumeState(text); err == nil {
		t.Error("the list is missing, but there is no error")
	}
}
