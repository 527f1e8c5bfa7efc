package tempdir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestRemovesOnlyAbandonedDirectories(t *testing.T) {
	elsewhere, top := t.TempDir(), t.TempDir()
	t.Setenv("TMPDIR", top)
	live, liveErr := Make()
	killed, killedErr := Make()
	if err := errors.Join(liveErr, killedErr, os.Symlink(elsewhere, live+"1")); err != nil {
		t.Fatal(err)
	}
	held, _ := locks.LoadAndDelete(killed)
	held.(*os.File).Close()
	otherHost, otherUser := fmt.Sprintf("%s/%s%d-abc-1", top, Prefix, os.Geteuid()), live+"2"
	stays := map[string]bool{killed: false, live: true, live + "1": true, top + "/weir-123": true, otherHost: true, otherUser: true}
	for dir := range stays {
		if err := os.MkdirAll(filepath.Join(dir, "state"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	stays[otherUser] = os.Chown(otherUser, os.Geteuid()+1, -1) == nil // needs root
	removeAbandoned()
	for dir, want := range stays {
		if _, err := os.Stat(filepath.Join(dir, "state")); (err == nil) != want {
			t.Errorf("%s: got %v, want it to stay: %v", dir, err, want)
		}
	}
	if !Contains(live+"/state") || Contains(top+"/out.txt") {
		t.Error("Contains does not tell temporary files from others")
	}
	if err := Remove(live); err != nil || os.Remove(live) == nil {
		t.Errorf("Remove has left the directory: %v", err)
	}
}
