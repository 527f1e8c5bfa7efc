//go:build linux && !portable

package platform

import (
	"os"
	"testing"
)

func TestIsOpenForWriting(t *testing.T) {
	f, err := os.Create(t.TempDir() + "/f")
	if err != nil {
		t.Fatal(err)
	}
	if !IsOpenForWriting(f.Name()) {
		t.Error("a file that is open for writing is not being written")
	}
	if err := f.Close(); err != nil || IsOpenForWriting(f.Name()) {
		t.Errorf("a file that is closed is being written: %v", err)
	}
}
